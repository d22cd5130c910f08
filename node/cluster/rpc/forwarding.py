"""The engine of every node, which runs requests locally on the leader and forwards them everywhere else.

Clients cannot tell the difference.

## Exactly-once starts

A start gets its execution id before it is sent, so retries can be recognized. The state machine merges a second `Start`
into a *live* execution with that id. However, a finished execution leaves the hot state, and a later `Start` with its
id would run it again. A second `Start` may therefore reach the log only if the first can never commit. Four rules
ensure this.

- Rule 1: **One attempt at a time.** A node retries only after the previous attempt failed, or was abandoned because a
  new leader or term became known.
- Rule 2: **Every retry is *in doubt*.** The leader looks up the id (in the live state, the finished executions in
  memory, and history.db) before it proposes. The lookup is cheap, so it is done whatever the earlier error was.
- Rule 3: **A start is bound to a term.** The request names the term in which the sender believes that the receiver
  leads, and the receiver rejects it in any other. When a term ends, unproposed starts are cancelled and the coordinator
  rejects those in its inbox. No start is proposed in a later term.
- Rule 4: **The leader remembers ids** that it is starting or has started in the last minute. A duplicate joins the
  original. The start runs in the server's own task, so a broken connection does not cancel it.

To see why this is enough, let A be an attempt at leader L in term T, and B the next attempt, at leader M in term U.

- *Same leader and term (the connection broke, or the response is late).* If A arrived first, B joins it, finds its
  execution or its permanent rejection (rule 4), or starts afresh because A certainly had no effect. If A arrives after
  B, from the old connection's buffer, A joins B. One minute is enough, because a silent connection is closed after
  three seconds, and a process that was stalled for longer reads A and B together.
- *A later term, U > T (another leader, or L was re-elected or restarted).* M serves requests once the first entry of
  its term is committed and all earlier entries are applied. If A's entry is in M's log, it precedes that entry, so the
  lookup finds the execution (rule 2). If not, it can never commit: every later leader's log contains M's first entry,
  equals M's log before it, and has only terms >= U after it. The lookup is therefore conclusive, and a rejection after
  it, such as "overloaded", is definite. If A was not proposed when T ended, it never will be (rule 3): L rejects its
  inbox, Raft rejects unappended entries, compilation is cancelled, and a request that is read later names a past term.
- *M is deposed after its lookup, or does not yet know that it was.* B's entry has term U, and fails or commits in that
  term. The next attempt does its lookup in a later term. A lookup and its proposal share a term, because a term change
  cancels the work between them (rule 3).
- *One leader gets the same id twice in one term.* Rule 4 merges the two.
- *This node dies.* The client gets no response, and retries with its idempotency key, which is replicated.

The client's idempotency key is forwarded unchanged and looked up when the command is applied. If it matches an earlier
execution, every attempt returns that execution.

A `Mutation` (`queries.py`) carries an operation id and follows rules 1, 3 and 4. Its `execute` is also idempotent. A
signal gets a key if it has none. When in doubt, it is a success to cancel a cancelled execution, to delete something
that is missing, or to register identical content. An operation such as pause or terminate always has a key, which the
execution remembers even after it ends. An in-doubt signal to a finished execution gives `outcome_unknown`, because the
signal may have ended it.

## Waiting across leader changes

With `wait_s`, the leader responds when the execution ends. When a new leader becomes known, the attempt is abandoned,
and the in-doubt retry finds the execution and waits for the remaining time. This happens even if the old leader is
still reachable, because a partitioned leader never learns of the end. Event streams resume after the last delivered
`seq`, and are complete only when the leader says so.

Without a leader, a request waits up to `leader_wait_s`, counted anew in each term. It then raises `Unavailable`, or
`OutcomeUnknown` if an attempt may have taken effect. An unexpected exception on the leader is never retried, because
the next leader would hit the same bug.

## Tenants that move

A partition refuses a tenant that it does not serve with `WrongPartition`, and node/api/tenant_follower.py then sends
the request to the tenant's new partition. If an earlier attempt may have taken effect, the first attempt there is in
doubt. Its lookup is conclusive, because the target has everything that the source applied before it closed the tenant.

## Multiple regions

In a multi-region cluster, `watch.vicinity` is set (see node/cluster/topology.py). Replicas in this region serve the
reads that allow it, and a request that waits for a leader fails as soon as this node is cut off.
"""

from __future__ import annotations

import asyncio
import builtins
import contextlib
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from node.authorization.caller import Caller, current_caller
from node.cluster.leader_watch import LeaderWatch
from node.cluster.read_context import allows_local_reads, current_regional_request
from node.cluster.rpc import wire
from node.cluster.rpc.queries import (
    COMMAND,
    Mutation,
    Query,
    execute_if_served,
    execute_linearizable,
    once_key_of,
    response_decoder,
    to_wire_form,
)
from node.cluster.rpc.read_batcher import BatchedRead, BatchedResult, is_in_batch, read_in_batch, run_batched
from node.cluster.rpc.start_counter import StartCounter
from node.cluster.topology import ReadRouter
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import (
    TERMINAL,
    ExecutionEvent,
    ExecutionView,
    LeaderStats,
    ReplicaFreshness,
    StartRequest,
)
from node.errors import NotLeader, OutcomeUnknown, Overloaded, ThaiyyalError, Unavailable, WrongPartition
from thaiyyal._backoff import backoff_s

_RETRYABLE: Final = (NotLeader, Unavailable, OutcomeUnknown)
"""The errors after which a request is retried at the current leader."""
continuing_in_doubt: Final = ContextVar("thaiyyal_continuing_in_doubt", default=False)
"""Whether the current request may have taken effect in the partition that its tenant has just left."""
_LINK_LIMITS: Final = ("links.", "calls.")
"""The name prefixes of transport limits, as opposed to limits of the leader's engine."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardSettings:
    """Settings for forwarding requests to the leader."""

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
    """A leader and its term."""

    id: str
    term: int


class _RetryState:
    """Tracks the attempts of one request: its target, whether it is a retry, and when to give up."""

    def __init__(self, engine: ClusterEngine, wait_s: float = 0.0, started_at: float | None = None) -> None:
        """Start tracking. Pass `started_at` if the first attempt has already been made."""
        self._engine = engine
        self._settings = engine.settings
        self._loop = engine.loop
        self._started_at = self._loop.time() if started_at is None else started_at
        self.deadline = self._started_at + wait_s  # of the client's wait
        self.in_doubt = continuing_in_doubt.get()  # this is not the first attempt
        self.may_have_applied = self.in_doubt  # an attempt may have had an effect
        self._failing_since: float | None = None
        self._term = 0
        self._pauses = 0

    def wait_left(self) -> float:
        """Return the seconds that remain of the client's wait."""
        return max(self.deadline - self._loop.time(), 0.0)

    async def target(self) -> _Target:
        """Return the leader to call, waiting for one if necessary. Raises `Unavailable`."""
        watch = self._engine.watch
        if watch.stopped and current_caller() is not None:
            raise self._final_error(Unavailable(watch.stopped))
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
        """Record a failed attempt and wait until a retry is worthwhile. Raise if it is time to give up."""
        self.in_doubt = True
        if not error.definite:
            self.may_have_applied = True
        now = self._loop.time()
        settings = self._settings
        waited = now - self._started_at > settings.leader_wait_s
        if self._failing_since is None or target.term > self._term or waited:
            self._failing_since = now
            self._pauses = 0
        self._term = max(self._term, target.term)
        if now - self._failing_since >= settings.leader_wait_s:
            raise self._final_error(error) from None
        watch = self._engine.watch
        if (watch.leader_id, watch.term) != target and watch.leader_id is not None:
            return
        pause_s = backoff_s(self._pauses, settings.pause_s, settings.pause_s_max)
        self._pauses += 1
        with contextlib.suppress(Unavailable):  # the pause is over, and the leader is the same
            await watch.wait_after(target.term, pause_s * self._engine.rng.uniform(0.5, 1.0))

    def _final_error(self, error: ThaiyyalError) -> ThaiyyalError:
        """Return the error to report to the client after the last attempt."""
        if self.may_have_applied:
            return OutcomeUnknown(
                f"the request may or may not have taken effect ({error.message}); check its outcome, or retry "
                "it with the same idempotency key"
            )
        return Unavailable(error.message)


class ClusterEngine:
    """Implements `Engine` for the API on every node. It must be used from a single event loop."""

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
    ) -> None:
        """Create the engine. `local` is None on nodes without a replica.

        The node's own `EngineServer` must be registered with `calls`.
        """
        self._node_id = node_id
        self._local = local
        self._calls = calls
        self.watch = watch
        self.settings = settings or ForwardSettings()
        self.rng = rng or random.SystemRandom()
        self._wall = wall
        self.loop = asyncio.get_running_loop()
        self._in_flight: dict[asyncio.Timeout, _Target] = {}
        self.arrivals: StartCounter | None = None
        self._forwarded_total = 0
        self._repeated_total = 0
        self._moved_total = 0
        watch.add_listener(self._leader_changed)

    # ---- attempts ---------------------------------------------------------------------------------------------

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        """Abandon the attempts that target another leader or term."""
        if leader_id is None:
            return  # the leader may be unreachable only from this node
        now = self.loop.time()
        for moved, target in builtins.list(self._in_flight.items()):
            if target != (leader_id, term):
                del self._in_flight[moved]
                self._moved_total += 1
                moved.reschedule(now)

    async def _attempt[T](self, target: _Target, work: Awaitable[T]) -> T:
        """Await `work`. If another leader becomes known first, cancel it and raise `OutcomeUnknown`."""
        if self.watch.vicinity is not None and current_regional_request.get() is not None:
            work = self.watch.vicinity.unless_cut_off(work)
        moved = asyncio.Timeout(None)  # avoids the loop lookup, half the cost of timeout()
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
            raise OutcomeUnknown(f"{target.id} is no longer the leader") from None

    def _check_capacity(self) -> None:
        """Raise `Overloaded`, or `Unavailable` for a client of a stopped replica. The node's own calls continue."""
        if self.watch.stopped and current_caller() is not None:
            raise Unavailable(self.watch.stopped)
        if len(self._in_flight) >= self.settings.under_way_max:
            raise Overloaded(
                f"{len(self._in_flight)} requests are already in progress on this node (limit: under_way_max)",
                limit="under_way_max",
            )

    async def _forward(
        self,
        method: str,
        payload: Callable[[int, _RetryState], bytes],
        tries: _RetryState,
    ) -> bytes:
        """Call the current leader with retries. Raises its error, `Unavailable` or `OutcomeUnknown`."""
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
            except WrongPartition as error:
                error.in_doubt = tries.may_have_applied
                raise
            except _RETRYABLE as error:
                await tries.failed(error, target)
            except Overloaded as error:
                await self._refused_by_link(error, tries, target)

    async def _refused_by_link(self, error: Overloaded, tries: _RetryState, target: _Target) -> None:
        """Re-raise `Overloaded`, unless it comes from the transport and an earlier attempt may have taken effect.

        A transport rejection says nothing about earlier attempts, so the request is then retried.
        """
        if not tries.may_have_applied or not error.limit.startswith(_LINK_LIMITS):
            raise error
        await tries.failed(error, target)

    async def _read[A](self, query: Query[A], decode: Callable[[bytes], A]) -> A:
        self._check_capacity()
        if is_in_batch(self._read_many) and (
            answer := await read_in_batch(query.method, wire.encode(to_wire_form(query)))
        ):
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

    async def _read_nearby(
        self,
        reads: ReadRouter,
        method: str,
        build_request: Callable[[float], object],
        resource_id: str,
        wait_s: float = 0.0,
    ) -> bytes:
        """Read from a replica in this region, or else from the leader. `build_request` takes the remaining wait."""
        self._check_capacity()
        tries = _RetryState(self, wait_s)

        def payload(*_: object) -> bytes:
            return wire.encode(build_request(tries.wait_left()))

        async def from_leader() -> bytes:
            if (
                not wait_s
                and is_in_batch(self._read_many)
                and (answer := await read_in_batch(method, payload()))
            ):
                return answer
            return await self._await_read(self._forward(method, payload, tries))

        return await reads.read(method, payload, from_leader, thing=resource_id, wait_s=wait_s)

    async def _await_read(self, reading: Awaitable[bytes]) -> bytes:
        """Await a read, converting `OutcomeUnknown` to `Unavailable` because reads have no effect."""
        try:
            return await reading
        except OutcomeUnknown as error:
            raise Unavailable(error.message) from None

    # ---- queries and mutations -----------------------------------------------------------------------------

    async def call_leader[A](self, request: Query[A] | Mutation[A], *, stale: bool = False) -> A:
        """Run a query or mutation on the leader. See `LeaderCaller`."""
        read = response_decoder(type(request))
        if isinstance(request, Mutation):
            if (local := self._replica()) is not None:  # an older leader could not even decode it
                level = local.replica.schema.level_of(request.__struct_config__.tag)
                local.commands.check_level(max(level, request.feature_level))
            answer: A = read(await self._command(self._with_unique_key(request)))
            if self.watch.vicinity is not None:
                self.watch.vicinity.reads.changed(_resource_id_of(request))
            return answer
        if stale and (local := self._replica()) is not None:
            return await execute_if_served(request, local)
        if (
            (vicinity := self.watch.vicinity) is not None
            and request.allows_local_read
            and allows_local_reads()
        ):
            wire_request, resource_id = to_wire_form(request), _resource_id_of(request)
            near: A = read(
                await self._read_nearby(vicinity.reads, request.method, lambda _: wire_request, resource_id)
            )
            return near
        return await self._read(request, read)

    def _replica(self) -> Coordinator | None:
        """Return this node's replica, or None if it has none, is a standby or has stopped."""
        return None if self._local is None or self.watch.stopped or self.watch.is_standby() else self._local

    def _with_unique_key(self, mutation: Any) -> Any:
        """Give the mutation an idempotency key if it lacks one, and scope a digest key to its tenant."""
        found = once_key_of(mutation.__class__)
        if found is None:
            return mutation
        field, is_digest = found
        key = getattr(mutation, field)
        if key and not is_digest:
            return mutation
        key = key or f"~{self._new_operation()}"
        if is_digest:
            key = f"{mutation.tenant}/{key}"
        return msgspec.structs.replace(mutation, **{field: key})

    # ---- starting ---------------------------------------------------------------------------------------------

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> builtins.list[ExecutionView | ThaiyyalError]:
        """See Engine."""
        if self.watch.stopped:  # A batch of starts has no current caller.
            return [Unavailable(self.watch.stopped) for _ in requests]
        if self.arrivals is not None:
            self.arrivals.count_local(len(requests))
        self._check_capacity()
        tries: _RetryState | None = None
        results: builtins.list[ExecutionView | ThaiyyalError]
        if self._local is not None and self._local.is_leading and not continuing_in_doubt.get():
            target = _Target(self._node_id, self.watch.term)
            started_at = self.loop.time()
            try:
                results = await self._attempt(target, self._local.starts.start(requests, wait_s=wait_s))
            except _RETRYABLE as error:
                results = [error] * len(requests)
            left = [position for position, result in enumerate(results) if isinstance(result, _RETRYABLE)]
            if not left:
                return results
            tries = _RetryState(self, wait_s, started_at)
            if wait_s > 0:  # it may have been accepted before the wait failed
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
        tries = tries or _RetryState(self, wait_s)
        await self._start_elsewhere(requests, results, left, tries)
        for result in results if tries.may_have_applied else ():
            if isinstance(result, WrongPartition):
                result.in_doubt = True
        return results

    async def _start_elsewhere(
        self,
        requests: Sequence[StartRequest],
        results: builtins.list[ExecutionView | ThaiyyalError],
        left: builtins.list[int],
        tries: _RetryState,
    ) -> None:
        """Forward the requests at the positions in `left` until each has an entry in `results`."""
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
        try:  # it has started; only the wait was interrupted
            later = await self.get(view.id, wait_s=tries.wait_left())
        except ThaiyyalError:
            return view
        return msgspec.structs.replace(later, deduplicated=view.deduplicated, warnings=view.warnings)

    # ---- reading ----------------------------------------------------------------------------------------------

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        """See `Engine`. Workers and standbys ignore `stale` and return fresh data."""
        local = self._local
        if stale and local is not None and self._replica() is not None:
            return await local.executions.get(execution_id, steps=steps, wait_s=wait_s, stale=True)
        if (vicinity := self.watch.vicinity) is not None and allows_local_reads():
            build_request = partial(wire.GetCall, execution_id, steps)
            return wire.decode_view(
                await self._read_nearby(vicinity.reads, wire.GET, build_request, execution_id, wait_s)
            )
        self._check_capacity()
        if not wait_s and is_in_batch(self._read_many):
            request = wire.encode(wire.GetCall(execution_id, steps, 0.0))
            if answer := await read_in_batch(wire.GET, request):
                return wire.decode_view(answer)
        tries = _RetryState(self, wait_s)
        if local is not None and local.is_leading:
            target = _Target(self._node_id, self.watch.term)
            try:
                return await self._attempt(
                    target, local.executions.get(execution_id, steps=steps, wait_s=wait_s)
                )
            except _RETRYABLE as error:
                await _wait_before_read_retry(tries.failed(error, target), error)

        def payload(term: int, tries: _RetryState) -> bytes:
            return wire.encode(wire.GetCall(execution_id, steps, tries.wait_left()))

        return wire.decode_view(await self._await_read(self._forward(wire.GET, payload, tries)))

    async def together[T](self, works: Sequence[Callable[[], Coroutine[Any, Any, T]]]) -> list[T]:
        """See `Engine`."""
        return await run_batched(works, self._read_many)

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
        """See `Engine`. After a leader change, the stream resumes after the last delivered event."""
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
            error: ThaiyyalError = Unavailable("the event stream ended before the execution did")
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
                    tries = _RetryState(self)  # progress resets the retry deadline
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

    # ---- mutations -----------------------------------------------------------------------------------------

    async def _command(self, command: Mutation[Any]) -> bytes:
        """Send a mutation to the leader. Mutations are not the hot path, so the leader also calls its own server."""
        self._check_capacity()
        operation = self._new_operation()

        def payload(term: int, tries: _RetryState) -> bytes:
            return wire.encode(wire.CommandCall(term, operation, tries.in_doubt, command))

        return await self._forward(COMMAND, payload, _RetryState(self))

    def _new_operation(self) -> str:
        return f"{self.rng.getrandbits(96):024x}"

    # ---- statistics ----------------------------------------------------------------------------------------

    def freshness(self) -> ReplicaFreshness | None:
        """See Engine."""
        if (local := self._replica()) is None:
            return None
        replica = local.replica
        age_s = max(self._wall() - replica.state.now, 0.0)
        return ReplicaFreshness(applied_index=replica.applied_index, age_s=age_s)

    def stats(self) -> dict[str, Any]:
        """Return this node's own statistics. See `Engine`."""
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


_NOT_SENT: Final = Unavailable("the request was not sent")


def _resource_id_of(request: Query[Any] | Mutation[Any]) -> str:
    """Return the id of the execution or workflow that the request concerns, or ""."""
    return getattr(request, "execution_id", "") or getattr(request, "workflow_id", "") or ""


async def _wait_before_read_retry(pause: Awaitable[None], error: ThaiyyalError) -> None:
    """Wait before a read is retried. If time has run out, raise `Unavailable` instead of `OutcomeUnknown`."""
    try:
        await pause
    except OutcomeUnknown:
        raise Unavailable(error.message) from None


async def _close(chunks: AsyncIterator[bytes]) -> None:
    if hasattr(chunks, "aclose"):
        await chunks.aclose()
