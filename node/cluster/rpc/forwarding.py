"""The engine of every node: here when this node leads, else at the node that does. Clients never see which.

## Nothing is lost, nothing is started twice

A start has its execution id before it is sent anywhere, so a repetition can be told from a new one; the state machine
joins a second `Start` to a *live* execution of that id. What it cannot do is to remember every id for ever: an
execution that has ended leaves the hot state, and a `Start` of its id applied then would run it again. So no second
`Start` of an id may reach the log unless the first one is certainly dead. Four rules see to that.

1. **One attempt at a time.** A node tries again only when the attempt before has failed, or was given up because
   another leader (or another term of the same one) is known.
2. **Every attempt after the first is *in doubt*.** The leader looks for the id (live state, ended in memory,
   history.db) before it proposes. It does not matter what the failure before was called: the look costs little.
3. **A start is bound to a term.** The request names the term in which the sender believes the receiver to lead. A node
   that does not lead in exactly this term refuses. When its term ends, what it has not proposed yet is cancelled (and
   what waits in the coordinator's inbox is refused there), so that nothing of one term is proposed in a later one.
4. **The leader remembers ids** that it is starting, and those of the last minute: who comes with one of them joins.
   The start runs in a task of the server's own, so that a broken link takes nothing away.

Why that is enough. Let A be an attempt at leader L in term T, and B the next one, at M in term U.

- *Same leader, same term (the link broke, or the answer is late).* If A has reached L before B, B joins it (4), or
  finds its execution or its lasting refusal (4), or starts afresh because A had certainly no effect. If A comes
  after B (it lay in the buffer of the old link), A joins B. Ids are remembered for a minute; a link that is silent
  for three seconds is closed, and a process that stood still for longer reads A and B in one go.
- *Another term, U > T* (another leader; or L deposed and elected again; or restarted). M is in office when the first
  entry of its term is committed and everything before it is applied. If A's entry is in M's log, it has term T < U
  and so stands before that entry: it is applied, and the look finds the execution (2). If it is not, it is dead for
  ever: the log of every later leader has M's first entry, equals M's log before it, and has only terms >= U after it.
  So the look decides, and also a refusal after it ("overloaded") is definite. A that was not proposed when T ended
  never is (3): the inbox of L is refused, raft refuses what it has not appended, what is still being compiled is
  cancelled, and a request that is read later names a term that is over.
- *M is deposed after its look, or does not know yet that it is.* Then B's entry has term U and fails or commits in
  that term; whoever tries next looks in a later one. The look and the proposal are of one term because a change of
  term cancels what lies between them (3).
- *The same id twice in one term of one leader* is what rule 4 joins.
- *This node dies.* The client's connection ends unanswered; it repeats under its idempotency key, which is replicated.

The client's own idempotency key travels unchanged. If it leads to an earlier execution, each attempt is answered with
that one: the key is looked up in the apply.

A `Change` (questions.py) carries an operation id and goes through rules 1, 3 and 4. Each is idempotent besides, in its
`answer`: a signal gets a key if it has none; a cancel that finds the execution cancelled, a delete that finds nothing,
a registration of equal content are successes when in doubt. An operation (pause, terminate …) always has a key, which
the execution remembers, also when it has ended. A signal in doubt that finds its execution ended is `outcome_unknown`,
because it may have been what ended it.

## Waiting survives the leader

With `wait_s` the leader answers at the end of the execution. When another leader is known the attempt is given up and
the next one, which is in doubt, finds the execution and waits on with what is left of the time: also if the old leader
still answers, because one that is cut off from the others never learns of the end. Streams of events go on after the
last `seq` that was passed on; a stream is complete only when the leader says so.

Without a leader a request waits up to `leader_wait_s`, counted anew in each term; then Unavailable, or OutcomeUnknown
when an attempt may have had an effect.

## Several regions

Then `watch.vicinity` is there (`near/`): replicas of this region answer what a request may read near, and a request
that waits for a leader ends as soon as this node is cut off.
"""

from __future__ import annotations

import asyncio
import builtins
import contextlib
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from node.caller import Caller
from node.cluster.leader_watch import LeaderWatch
from node.cluster.local_reads.request_context import allows_local_reads, current_regional_request
from node.cluster.local_reads.router import LocalReadRouter
from node.cluster.regions.start_counter import StartCounter
from node.cluster.rpc import wire
from node.cluster.rpc.queries import (
    COMMAND,
    A,
    Mutation,
    Query,
    execute_linearizable,
    once_key_of,
    response_decoder,
    to_wire_form,
)
from node.cluster.rpc.read_batcher import BatchedRead, BatchedResult, is_in_batch, read_in_batch, run_batched
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import (
    TERMINAL,
    ExecutionEvent,
    ExecutionView,
    LeaderStats,
    ReplicaFreshness,
    StartRequest,
)
from node.coordinator.state.feature_levels import GRAPHQL_LEVEL, LEVEL
from node.errors import NotLeader, OutcomeUnknown, Overloaded, ThaiyyalError, Unavailable

T = TypeVar("T")

_RETRYABLE: Final = (NotLeader, Unavailable, OutcomeUnknown)
"""After these it is tried again, at whoever leads then."""
_LINK_LIMITS: Final = ("links.", "calls.")
"""Limits of the way to the leader, not of its engine."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardSettings:
    """Numbers of forwarding."""

    leader_wait_s: float = 10.0
    """Time that a forwarded request waits for a responsive leader before it fails. An election takes one or two
    seconds."""
    call_timeout_s: float = 15.0
    """Time limit for the leader's response, beyond the client's own wait. Limits the wait for a leader with a stalled
    disk."""
    pause_s: float = 0.02
    """Delay before a request is retried at the same leader. Doubles up to `pause_s_max`."""
    pause_s_max: float = 0.25
    """Maximum delay between retries. It is much shorter than an election, so that a new leader is tried promptly."""
    under_way_max: int = 100_000
    """Maximum client requests that are running or waiting on this node. Further requests are rejected."""
    stats_timeout_s: float = 1.0
    """Time limit for fetching the leader's statistics for `/v1/status`."""


class _Target(NamedTuple):
    """Who leads, and in which term."""

    id: str
    term: int


class _RetryState:
    """The attempts of one request: whom to ask, whether it is a repetition, when to give up."""

    def __init__(self, engine: ClusterEngine, wait_s: float = 0.0, started_at: float | None = None) -> None:
        """`begun_at`: of the first attempt, when that was before now."""
        self._engine = engine
        self._settings = engine.settings
        self._loop = engine.loop
        self._started_at = self._loop.time() if started_at is None else started_at
        self.deadline = self._started_at + wait_s  # of the client's wait
        self.in_doubt = False  # this is not the first attempt
        self.may_have_applied = False  # an attempt may have had an effect
        self._failing_since: float | None = None
        self._term = 0
        self._pause_s = self._settings.pause_s

    def wait_left(self) -> float:
        """Of the client's wait."""
        return max(self.deadline - self._loop.time(), 0.0)

    async def target(self) -> _Target:
        """Who is to be asked now. Raises Unavailable."""
        watch = self._engine.watch
        if watch.leader_id is None or watch.vicinity is not None:
            left = self._settings.leader_wait_s
            if self._failing_since is not None:
                left = max(self._failing_since + left - self._loop.time(), 0.0)
            try:
                if watch.vicinity is not None and current_regional_request.get() is not None:
                    await watch.vicinity.wait_leader(left)
                elif watch.leader_id is None:
                    await watch.wait(left)
            except Unavailable as error:
                raise self._final_error(error) from None
        self._started_at = self._loop.time()
        assert watch.leader_id is not None, "a leader is known"
        return _Target(watch.leader_id, watch.term)

    async def failed(self, error: ThaiyyalError, target: _Target) -> None:
        """An attempt has failed. Returns when it is worth while to try again; raises when it is time to give up."""
        self.in_doubt = True
        if not error.definite:
            self.may_have_applied = True
        now = self._loop.time()
        settings = self._settings
        waited = now - self._started_at > settings.leader_wait_s
        if self._failing_since is None or target.term > self._term or waited:
            self._failing_since = now
            self._pause_s = settings.pause_s
        self._term = max(self._term, target.term)
        if now - self._failing_since >= settings.leader_wait_s:
            raise self._final_error(error) from None
        watch = self._engine.watch
        if (watch.leader_id, watch.term) != target and watch.leader_id is not None:
            return
        pause_s = self._pause_s * self._engine.rng.uniform(0.5, 1.0)
        self._pause_s = min(2 * self._pause_s, settings.pause_s_max)
        with contextlib.suppress(Unavailable):  # the pause is over, and the leader is the same
            await watch.wait_after(target.term, pause_s)

    def _final_error(self, error: ThaiyyalError) -> ThaiyyalError:
        """What the client is told."""
        if self.may_have_applied:
            return OutcomeUnknown(
                f"the request may or may not have taken effect ({error.message}); "
                "look, or repeat it under the same idempotency key"
            )
        return Unavailable(error.message)


class ClusterEngine:
    """Implements `coordinator.engine.Engine` on every node; what the API is given. Everything on one event loop."""

    def __init__(
        self,
        *,
        node_id: str,
        local: Coordinator | None,
        calls: wire.EngineRpc,
        watch: LeaderWatch,
        settings: ForwardSettings | None = None,
        rng: random.Random | None = None,
        wall: Callable[[], float] = time.time,
        level: Callable[[], int] = lambda: LEVEL,
    ) -> None:
        """`local` is None on nodes without a replica. The node's own `EngineServer` must be registered at `calls`.
        `level`: the feature level of the cluster, as far as this node has heard."""
        self._node_id = node_id
        self._local = local
        self._calls = calls
        self.watch = watch
        self.settings = settings or ForwardSettings()
        self.rng = rng or random.SystemRandom()
        self._wall = wall
        self._level = level
        self.loop = asyncio.get_running_loop()
        self._in_flight: dict[asyncio.Timeout, _Target] = {}
        self.arrivals: StartCounter | None = None
        self._forwarded_total = 0
        self._repeated_total = 0
        self._moved_total = 0
        watch.add_listener(self._leader_changed)

    # ---- attempts ---------------------------------------------------------------------------------------------

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        """Give up what is under way at another leader, or in another term."""
        if leader_id is None:
            return  # perhaps only this node lost sight of it
        now = self.loop.time()
        for moved, target in builtins.list(self._in_flight.items()):
            if target != (leader_id, term):
                del self._in_flight[moved]
                self._moved_total += 1
                moved.reschedule(now)

    async def _attempt(self, target: _Target, work: Awaitable[T]) -> T:
        """Until it has ended or another leader is known; then OutcomeUnknown, and the work is cancelled."""
        if self.watch.vicinity is not None and current_regional_request.get() is not None:
            work = self.watch.vicinity.unless_cut_off(work)
        moved = asyncio.Timeout(None)  # timeout() would look for the loop first, which is half of its price
        try:
            async with moved:
                self._in_flight[moved] = target
                try:
                    return await work
                finally:
                    self._in_flight.pop(moved, None)
        except TimeoutError:
            if not moved.expired():
                raise
            raise OutcomeUnknown(f"{target.id} does not lead any more") from None

    def _check_capacity(self) -> None:
        if len(self._in_flight) >= self.settings.under_way_max:
            raise Overloaded(
                f"{len(self._in_flight)} requests are under way on this node (limit: under_way_max)",
                limit="under_way_max",
            )

    async def _forward(
        self,
        method: str,
        payload: Callable[[int, _RetryState], bytes],
        tries: _RetryState,
    ) -> bytes:
        """The leader's answer, whoever that is by then. Raises what it raises, Unavailable, OutcomeUnknown."""
        while True:
            target = await tries.target()
            self._forwarded_total += 1
            self._repeated_total += tries.in_doubt
            call = (self._calls if self.watch.vicinity is None else self.watch.vicinity.reads).call(
                target.id,
                method,
                payload(target.term, tries),
                timeout_s=tries.wait_left() + self.settings.call_timeout_s,
            )
            try:
                return await self._attempt(target, call)
            except _RETRYABLE as error:
                await tries.failed(error, target)
            except Overloaded as error:
                await self._refused_by_link(error, tries, target)

    async def _refused_by_link(self, error: Overloaded, tries: _RetryState, target: _Target) -> None:
        """A link that takes nothing says nothing about the attempts before; what the leader refuses is refused."""
        if not tries.may_have_applied or not error.limit.startswith(_LINK_LIMITS):
            raise error
        await tries.failed(error, target)

    async def _read(self, query: Query[A], decode: Callable[[bytes], A]) -> A:
        self._check_capacity()
        if is_in_batch() and (answer := await read_in_batch(query.method, wire.encode(to_wire_form(query)))):
            return decode(answer)
        tries = _RetryState(self)
        if self._local is not None and self._local.is_leading:
            target = _Target(self._node_id, self.watch.term)
            try:
                return await self._attempt(target, execute_linearizable(query, self._local))
            except _RETRYABLE as error:
                await _wait_before_read_retry(tries.failed(error, target), error)
        payload = wire.encode(to_wire_form(query))
        return decode(await self._await_read(self._forward(query.method, lambda term, tries: payload, tries)))

    async def _read_in_region(
        self,
        reads: LocalReadRouter,
        method: str,
        build_request: Callable[[float], object],
        resource_id: str,
        wait_s: float = 0.0,
    ) -> bytes:
        """`asked`: the question, by what is left of the wait."""
        self._check_capacity()
        tries = _RetryState(self, wait_s)

        def payload(*_: object) -> bytes:
            return wire.encode(build_request(tries.wait_left()))

        async def from_leader() -> bytes:
            if not wait_s and is_in_batch() and (answer := await read_in_batch(method, payload())):
                return answer
            return await self._await_read(self._forward(method, payload, tries))

        return await reads.read(method, payload, from_leader, thing=resource_id, wait_s=wait_s)

    async def _await_read(self, reading: Awaitable[bytes]) -> bytes:
        """A read has no outcome that could be unknown."""
        try:
            return await reading
        except OutcomeUnknown as error:
            raise Unavailable(error.message) from None

    # ---- questions --------------------------------------------------------------------------------------------

    async def call_leader(self, question: Query[A] | Mutation[A], *, stale: bool = False) -> A:
        """See `questions.Ask`."""
        read = response_decoder(type(question))
        if isinstance(question, Mutation):
            if (local := self._replica()) is not None:  # a leader of an older version could not even read it
                level = local.replica.schema.level_of(question.__struct_config__.tag)
                local.check_level(max(level, question.feature_level))
            answer: A = read(await self._command(self._with_unique_key(question)))
            if self.watch.vicinity is not None:
                self.watch.vicinity.reads.changed(_resource_id_of(question))
            return answer
        if stale and (local := self._replica()) is not None:
            return await question.execute(local)
        if (vicinity := self.watch.vicinity) is not None and question.is_near and allows_local_reads():
            wire_request, resource_id = to_wire_form(question), _resource_id_of(question)
            near: A = read(
                await self._read_in_region(
                    vicinity.reads, question.method, lambda _: wire_request, resource_id
                )
            )
            return near
        return await self._read(question, read)

    def _replica(self) -> Coordinator | None:
        """This node's, unless it is a standby's."""
        return None if self._local is None or self.watch.is_standby() else self._local

    def _with_unique_key(self, mutation: Any) -> Any:
        """Under a name that no other change has."""
        found = once_key_of(mutation.__class__)
        if found is None:
            return mutation
        field, is_digest = found
        key = getattr(mutation, field)
        if not key:
            key = f"~{self._new_operation()}"
        elif is_digest:
            key = f"{mutation.tenant}/{key}"
        else:
            return mutation
        return msgspec.structs.replace(mutation, **{field: key})

    # ---- starting ---------------------------------------------------------------------------------------------

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> builtins.list[ExecutionView | ThaiyyalError]:
        """See Engine."""
        if self.arrivals is not None:
            self.arrivals.count_local(len(requests))
        self._check_capacity()
        tries: _RetryState | None = None
        results: builtins.list[ExecutionView | ThaiyyalError]
        if self._local is not None and self._local.is_leading:
            target = _Target(self._node_id, self.watch.term)
            started_at = self.loop.time()
            try:
                results = await self._attempt(target, self._local.start(requests, wait_s=wait_s))
            except _RETRYABLE as error:
                results = [error] * len(requests)
            left = [position for position, result in enumerate(results) if isinstance(result, _RETRYABLE)]
            if not left:
                return results
            tries = _RetryState(self, wait_s, started_at)
            if wait_s > 0:  # it may have been accepted, and failed while it waited
                tries.may_have_applied = True
            failure = results[left[0]]
            assert isinstance(failure, ThaiyyalError)
            try:
                await tries.failed(failure, target)
            except ThaiyyalError as error:
                return [error if isinstance(result, _RETRYABLE) else result for result in results]
        else:
            results = [_NOT_SENT] * len(requests)
            left = builtins.list(range(len(requests)))
        await self._start_elsewhere(requests, results, left, tries or _RetryState(self, wait_s))
        return results

    async def _start_elsewhere(
        self,
        requests: Sequence[StartRequest],
        results: builtins.list[ExecutionView | ThaiyyalError],
        left: builtins.list[int],
        tries: _RetryState,
    ) -> None:
        """Ask whoever leads until each of `left` has its answer in `results`."""
        while left:

            def payload(term: int, tries: _RetryState, positions: Sequence[int] = tuple(left)) -> bytes:
                chosen = [requests[position] for position in positions]
                return wire.encode(wire.StartCall(term, tries.in_doubt, tries.wait_left(), chosen))

            try:
                target = await tries.target()
                self._forwarded_total += 1
                self._repeated_total += tries.in_doubt
                call = (self._calls if self.watch.vicinity is None else self.watch.vicinity.reads).call(
                    target.id,
                    wire.START,
                    payload(target.term, tries),
                    timeout_s=tries.wait_left() + self.settings.call_timeout_s,
                )
                try:
                    answers = wire.decode_start_responses(await self._attempt(target, call))
                except _RETRYABLE as error:
                    await tries.failed(error, target)
                    continue
                except Overloaded as error:
                    await self._refused_by_link(error, tries, target)
                    continue
                again: builtins.list[int] = []
                failure: ThaiyyalError | None = None
                for position, answer in zip(left, answers, strict=True):
                    result = results[position] = await self._result(answer, tries)
                    if isinstance(result, _RETRYABLE):
                        failure = result
                        again.append(position)
                left = again
                if failure is not None:
                    await tries.failed(failure, target)
            except ThaiyyalError as error:
                for position in left:
                    results[position] = error
                return

    async def _result(self, answer: wire.StartResponse, tries: _RetryState) -> ExecutionView | ThaiyyalError:
        view = answer.view
        if view is None:
            assert answer.error is not None, "a view or an error"
            return wire.from_wire(answer.error)
        if answer.waited or view.status in TERMINAL or not tries.wait_left():
            return view
        try:  # it is started; only the waiting was broken off
            later = await self.get(view.id, wait_s=tries.wait_left())
        except ThaiyyalError:
            return view
        return msgspec.structs.replace(later, deduplicated=view.deduplicated)

    # ---- reading ----------------------------------------------------------------------------------------------

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        """See Engine. `stale` is ignored on workers and standbys: what they answer is fresh."""
        local = self._local
        if stale and local is not None and not self.watch.is_standby():
            return await local.get(execution_id, steps=steps, wait_s=wait_s, stale=True)
        if (vicinity := self.watch.vicinity) is not None and allows_local_reads():
            build_request = partial(wire.GetCall, execution_id, steps)
            return wire.decode_view(
                await self._read_in_region(vicinity.reads, wire.GET, build_request, execution_id, wait_s)
            )
        self._check_capacity()
        if not wait_s and is_in_batch():
            request = wire.encode(wire.GetCall(execution_id, steps, 0.0))
            if answer := await read_in_batch(wire.GET, request):
                return wire.decode_view(answer)
        tries = _RetryState(self, wait_s)
        if local is not None and local.is_leading:
            target = _Target(self._node_id, self.watch.term)
            try:
                return await self._attempt(target, local.get(execution_id, steps=steps, wait_s=wait_s))
            except _RETRYABLE as error:
                await _wait_before_read_retry(tries.failed(error, target), error)

        def payload(term: int, tries: _RetryState) -> bytes:
            return wire.encode(wire.GetCall(execution_id, steps, tries.wait_left()))

        return wire.decode_view(await self._await_read(self._forward(wire.GET, payload, tries)))

    async def together(self, works: Sequence[Callable[[], Coroutine[Any, Any, T]]]) -> list[T]:
        """See Engine. A leader of an earlier release is asked for each by itself."""
        return await run_batched(works, self._read_many if self._level() >= GRAPHQL_LEVEL else None)

    async def _read_many(self, reads: list[tuple[Caller | None, list[BatchedRead]]]) -> list[BatchedResult]:
        payload = wire.encode(wire.BatchReadCall(reads))
        answers = await self._await_read(
            self._forward(wire.MANY, lambda term, tries: payload, _RetryState(self))
        )
        return [
            wire.from_wire(each) if isinstance(each, wire.WireError) else each
            for each in wire.decode_many_responses(answers)
        ]

    async def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[ExecutionEvent]:
        """See Engine. Goes on at the next leader after the last event that was passed on."""
        if (vicinity := self.watch.vicinity) is not None and allows_local_reads():
            async with contextlib.aclosing(vicinity.reads.events(execution_id, after)) as near:
                async for found in near:
                    if found is None:
                        return
                    after = found.seq
                    yield found
        tries = _RetryState(self)
        while True:
            target = await tries.target()
            request = wire.encode(wire.EventsCall(execution_id, after))
            chunks = self._calls.stream(target.id, wire.EVENTS, request)
            error: ThaiyyalError = Unavailable("the stream of events ended before the execution")
            try:
                while True:
                    chunk = await self._attempt(target, anext(chunks, None))
                    if chunk is None:
                        break
                    events = wire.decode_event_list(chunk)
                    if self.watch.vicinity is not None:
                        self.watch.vicinity.reads.invalidate_floor()
                    if not events:
                        return
                    tries = _RetryState(self)  # it works: patience begins anew
                    for event in events:
                        if event.seq > after:
                            after = event.seq
                            yield event
            except _RETRYABLE as failure:
                error = failure
            finally:
                await _close(chunks)
            try:
                await tries.failed(error, target)
            except OutcomeUnknown as given_up:
                raise Unavailable(given_up.message) from None

    # ---- changing ---------------------------------------------------------------------------------------------

    async def _command(self, command: Mutation[Any]) -> bytes:
        """Through the node's own server when it leads: one way for commands, which are not the hot path."""
        self._check_capacity()
        operation = self._new_operation()

        def payload(term: int, tries: _RetryState) -> bytes:
            return wire.encode(wire.CommandCall(term, operation, tries.in_doubt, command))

        return await self._forward(COMMAND, payload, _RetryState(self))

    def _new_operation(self) -> str:
        return f"{self.rng.getrandbits(96):024x}"

    # ---- figures ----------------------------------------------------------------------------------------------

    def freshness(self) -> ReplicaFreshness | None:
        """See Engine."""
        if (local := self._replica()) is None:
            return None
        replica = local.replica
        age_s = max(self._wall() - replica.state.now, 0.0)
        return ReplicaFreshness(applied_index=replica.applied_index, age_s=age_s)

    def stats(self) -> dict[str, Any]:
        """See Engine: what this node has and does."""
        stats: dict[str, Any] = self._local.stats() if self._local is not None else {"leading": False}
        stats["forward"] = {
            "under_way": len(self._in_flight),
            "forwarded_total": self._forwarded_total,
            "repeated_total": self._repeated_total,
            "moved_total": self._moved_total,
        }
        return stats

    async def leader_stats(self) -> LeaderStats:
        """See Engine."""
        leader_id, term = self.watch.leader_id, self.watch.term
        if leader_id == self._node_id and self._local is not None and self._local.is_leading:
            return LeaderStats(leader_id=leader_id, term=term, stats=self._local.stats())
        vicinity = self.watch.vicinity
        if problem := (vicinity.cut_off() if vicinity is not None else ""):
            return LeaderStats(leader_id=None, term=term, stats=None, problem=problem)
        if leader_id is None:
            problem = "no leader is known"
            return LeaderStats(leader_id=None, term=term, stats=None, problem=problem)
        try:
            timeout_s = self.settings.stats_timeout_s + (
                0.0 if vicinity is None else vicinity.latency_allowance_s(leader_id)
            )
            answer = await self._calls.call(leader_id, wire.STATS, b"", timeout_s=timeout_s)
        except ThaiyyalError as error:
            return LeaderStats(leader_id=leader_id, term=term, stats=None, problem=error.message)
        return LeaderStats(leader_id=leader_id, term=term, stats=wire.decode_stats(answer))


_NOT_SENT: Final = Unavailable("nobody was asked")


def _resource_id_of(request: Query[Any] | Mutation[Any]) -> str:
    """The execution or the workflow that it is about; "": something else."""
    return getattr(request, "execution_id", "") or getattr(request, "workflow_id", "") or ""


async def _wait_before_read_retry(pause: Awaitable[None], error: ThaiyyalError) -> None:
    """Wait before a read goes elsewhere; when there is no time left for that, its own error counts."""
    try:
        await pause
    except OutcomeUnknown:
        raise Unavailable(error.message) from None


async def _close(chunks: AsyncIterator[bytes]) -> None:
    if hasattr(chunks, "aclose"):
        await chunks.aclose()
