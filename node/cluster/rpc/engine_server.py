"""The leader's side of request forwarding. `forwarding.py` explains the protocol.

Every node with a replica registers this server, which responds only while the node leads. Starts that arrive in one
event loop iteration are batched into one coordinator call for each workflow, because the check of a code workflow's
inputs can delay a call. That call runs in the server's own task, so a broken connection cancels the wait but never the
start.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Hashable, Iterable
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from node.authorization.caller import acting_as, current_caller
from node.cluster.leader_watch import LeaderWatch
from node.cluster.rpc import wire
from node.cluster.rpc.deduplication import Deduplicator
from node.cluster.rpc.event_pages import event_pages
from node.cluster.rpc.queries import (
    COMMAND,
    Mutation,
    Query,
    RequestType,
    execute_if_served,
    execute_linearizable,
    group_by_method,
    lazy_decoder,
    request_decoder,
)
from node.cluster.rpc.start_counter import StartCounter
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import TERMINAL, ExecutionEvent, ExecutionView, StartRequest
from node.coordinator.leader.command_log import has_committed
from node.coordinator.leader.request_faults import request_fault
from node.coordinator.loop_share import REQUEST_UNITS
from node.errors import (
    Conflict,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    RequestInvalid,
    ThaiyyalError,
    Unavailable,
    WrongPartition,
)
from node.identity.node_roles import role_forbidden_error
from node.values.classified_inputs import CLASSIFICATION_NEEDED
from node.values.policy_keys import KEYS_NEEDED

_MANY_SLICE: Final = 8  # reads per event loop iteration, about 1 ms
_MANY_BYTES_MAX: Final = 4 * 1024 * 1024  # total response size; the rest is requested individually


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineServerSettings:
    """Settings for the leader's side of request forwarding."""

    office_wait_s: float = 2.0
    """Time that requests wait while a newly elected leader applies its log. The forwarding node then retries them."""
    keep_s: float = 60.0
    """Time for which the leader remembers the outcomes of forwarded starts and commands, to deduplicate retries."""
    kept_max: int = 200_000
    """Maximum remembered start outcomes, about 250 bytes each: one minute at 3,300 starts per second. The oldest are
    forgotten."""
    batch_workflow_bytes_max: int = 32 * 1024
    """Largest inline workflow whose start is batched. Larger ones are started alone, so that compiling them does not
    delay others."""


class _StartOutcome(msgspec.Struct, gc=False):
    """The outcome of a start: the execution as it was accepted (or only its id), or an error."""

    id: str = ""
    view: ExecutionView | None = None
    deduplicated: bool = False
    error: ThaiyyalError | None = None
    warnings: tuple[str, ...] = ()


_NO_EFFECT: Final = (NotLeader, Unavailable, OutcomeUnknown, WrongPartition)


class EngineServer:
    """Serves queries, mutations and the methods in `wire.py` for one coordinator. Call `close` at shutdown."""

    def __init__(
        self,
        calls: wire.EngineRpc,
        coordinator: Coordinator,
        watch: LeaderWatch,
        *,
        node_id: str,
        request_types: Iterable[RequestType],
        settings: EngineServerSettings | None = None,
    ) -> None:
        self._calls = calls
        self._coordinator = coordinator
        self._watch = watch
        self._node_id = node_id
        self._settings = settings = settings or EngineServerSettings()
        self._loop = asyncio.get_running_loop()
        self._starts: Deduplicator[_StartOutcome] = Deduplicator(
            keep_s=settings.keep_s, kept_max=settings.kept_max, clock=self._loop.time
        )
        self._commands: Deduplicator[bytes | ThaiyyalError] = Deduplicator(
            keep_s=settings.keep_s, kept_max=settings.kept_max // 20, clock=self._loop.time
        )
        self._batches: dict[Hashable, list[StartRequest]] = {}
        self._batch_term = 0
        self._tasks: dict[asyncio.Task[None], tuple[int, Callable[[], None]]] = {}
        """Maps each task to the term in which it may take effect, and a callback for when it ends in any way."""
        self.starts_total = 0
        self.arrivals: StartCounter | None = None
        watch.add_listener(self._leader_changed)
        types_by_method = group_by_method(request_types)
        self._read_command = lazy_decoder(wire.CommandCall[types_by_method.pop(COMMAND)])  # type: ignore[misc]
        self._readers = {method: request_decoder(kinds) for method, kinds in types_by_method.items()}
        self._served = {method: self._query_handler(read) for method, read in self._readers.items()}
        self._served |= self._handlers()
        for method, handler in self._served.items():
            calls.serve(method, handler)
        calls.serve(wire.INDEXED, self._indexed)
        calls.serve_stream(wire.EVENTS, self._events)

    def _handlers(self) -> dict[str, Callable[[str, bytes], Coroutine[Any, Any, bytes]]]:
        return {
            wire.START: self._start,
            COMMAND: self._command,
            wire.GET: self._get,
            wire.MANY: self._many,
            wire.STATS: self._stats,
        }

    async def close(self) -> None:
        """Cancel pending work. Proposed entries may still commit, so waiting callers get `OutcomeUnknown`."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def stats(self) -> dict[str, Any]:
        """Return the counters for `/v1/status`."""
        return {
            "starts_total": self.starts_total,
            "starts_remembered": len(self._starts),
            "starts_joined_total": self._starts.joined_total,
            "commands_joined_total": self._commands.joined_total,
        }

    # ---- leadership ----------------------------------------------------------------------------------------

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        """Cancel the work of other terms, which must not reach the log in this one."""
        for task, (start_term, _) in self._tasks.items():
            if leader_id != self._node_id or term != start_term:
                task.cancel()

    async def _check_leadership(self, term: int | None = None) -> None:
        """Wait for the call's turn. Raise `NotLeader` unless this node leads, and does so in `term` if given."""
        watch, share = self._watch, self._coordinator.leader.proposer.loop_share
        if watch.stopped:
            raise Unavailable(watch.stopped)
        if share.is_shared:
            if (caller := current_caller()) is not None and caller.epoch >= 0:
                share.mark_active()
            await share.take(REQUEST_UNITS)
        if watch.leader_id == self._node_id and not self._coordinator.is_leading:
            try:
                async with asyncio.timeout(self._settings.office_wait_s):
                    await self._coordinator.wait_leading()
            except TimeoutError:
                raise NotLeader(
                    f"{self._node_id} was just elected and is still reading its log; the request was not accepted"
                ) from None
        if not self._coordinator.is_leading or watch.leader_id != self._node_id:
            raise NotLeader(
                f"{self._node_id} is not the leader (term {watch.term}, leader {watch.leader_id}); the "
                "request was not accepted",
                leader_id=watch.leader_id,
            )
        if term is not None and term != watch.term:
            raise NotLeader(
                f"{self._node_id} is the leader of term {watch.term}, but the request was for term {term}; it "
                "was not accepted",
                leader_id=self._node_id,
            )

    def _spawn(
        self, work: Coroutine[Any, Any, None], term: int, name: str, after: Callable[[], None]
    ) -> None:
        """Run `work` in a task, and call `after` when it ends, even if it is cancelled before it starts."""
        task = self._loop.create_task(work, name=name)
        self._tasks[task] = (term, after)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        _, after = self._tasks.pop(task)
        after()

    # ---- starts -----------------------------------------------------------------------------------------------

    async def _start(self, caller: str, payload: bytes) -> bytes:
        call = wire.decode_start(payload)
        await self._check_leadership(call.term)
        if self.arrivals is not None:
            self.arrivals.count_forwarded(caller, len(call.requests))
        try:
            leave = self._coordinator.starts.admit_waiting_client(
                call.requests, 0.0 if call.in_doubt else call.wait_s
            )
        except Overloaded as error:
            return wire.encode([wire.StartResponse(None, wire.to_wire(error))] * len(call.requests))
        try:
            deadline = self._loop.time() + call.wait_s
            workflows = frozenset([(request.tenant, request.workflow_id) for request in call.requests])
            outcomes = [self._begin(request, call, workflows) for request in call.requests]
            answers = [await self._start_response(await future, call, deadline) for future in outcomes]
            return wire.encode(answers)
        finally:
            leave()

    def _begin(
        self, request: StartRequest, call: wire.StartCall, batch: Hashable
    ) -> asyncio.Future[_StartOutcome]:
        key = request.execution_id
        known = self._starts.join(key)
        if known is not None:
            return known
        self.starts_total += 1
        future = self._starts.begin(key)
        if call.in_doubt:
            self._spawn_start(self._start_in_doubt(request), [request], call.term)
        elif request.workflow is not None and len(request.workflow) > self._settings.batch_workflow_bytes_max:
            self._spawn_start(self._start_all([request]), [request], call.term)
        else:
            if self._batches and self._batch_term != call.term:
                self._flush()
            if not self._batches:
                self._loop.call_soon(self._flush)
            self._batches.setdefault(batch, []).append(request)
            self._batch_term = call.term
        return future

    def _flush(self) -> None:
        batches, self._batches = self._batches, {}
        for batch in batches.values():
            if self._batch_term == self._watch.term:
                self._spawn_start(self._start_all(batch), batch, self._batch_term)
                continue
            gone = NotLeader(f"term {self._batch_term} has ended; the request was not accepted")
            for request in batch:
                self._starts.forget(request.execution_id, _StartOutcome(error=gone))

    def _spawn_start(self, work: Coroutine[Any, Any, None], requests: list[StartRequest], term: int) -> None:
        def after() -> None:
            lost = OutcomeUnknown("this node lost leadership while it was starting the execution")
            for request in requests:
                if self._starts.is_in_flight(request.execution_id):
                    self._starts.forget(request.execution_id, _StartOutcome(error=lost))

        self._spawn(work, term, "forward.start", after)

    async def _start_all(self, requests: list[StartRequest]) -> None:
        results: list[ExecutionView | ThaiyyalError]
        try:
            results = await self._coordinator.starts.start(requests)
        except ThaiyyalError as error:
            results = [error] * len(requests)
        except Exception as error:
            results = [request_fault(error, "start", each.by) for each in requests]
        for request, result in zip(requests, results, strict=True):
            self._record_outcome(request.execution_id, result)

    async def _start_in_doubt(self, request: StartRequest) -> None:
        """Start the execution unless an earlier attempt already did.

        Every entry from an earlier term that can still commit has been applied here by now.
        """
        try:
            view = await self._coordinator.executions.get(request.execution_id, stale=True, expects=False)
        except NotFound:
            await self._start_all([request])
        except WrongPartition as error:
            self._record_outcome(request.execution_id, error)
        except ThaiyyalError as error:
            self._record_outcome(request.execution_id, OutcomeUnknown(error.message))
        except Exception as error:
            self._record_outcome(request.execution_id, request_fault(error, "start", request.by))
        else:
            self._record_outcome(request.execution_id, view)

    def _record_outcome(self, key: str, result: ExecutionView | ThaiyyalError) -> None:
        if isinstance(result, RequestInvalid) and result.detail_code in (
            KEYS_NEEDED,
            CLASSIFICATION_NEEDED,
            Conflict.code,
        ):
            # will be resent with keys, classification or `known_as`
            self._starts.forget(key, _StartOutcome(error=result))
        elif isinstance(result, _NO_EFFECT):
            self._starts.forget(key, _StartOutcome(error=result))
        elif isinstance(result, ThaiyyalError):
            self._starts.complete(key, _StartOutcome(error=result))
        else:
            outcome = _StartOutcome(result.id, result, result.deduplicated, None, result.warnings)
            self._starts.complete(key, outcome, late=_StartOutcome(result.id, None, result.deduplicated))

    async def _start_response(
        self, outcome: _StartOutcome, call: wire.StartCall, deadline: float
    ) -> wire.StartResponse:
        if outcome.error is not None:
            return wire.StartResponse(None, wire.to_wire(outcome.error))
        view, waited = outcome.view, True
        if view is None or (call.wait_s > 0 and view.status not in TERMINAL):
            try:
                wait_s = max(deadline - self._loop.time(), 0.0) if call.wait_s > 0 else 0.0
                view = await self._coordinator.executions.get(
                    outcome.id, wait_s=wait_s, stale=True, expects=False
                )
            except Overloaded:  # too many waiters; report only that it started
                view = view or await self._coordinator.executions.get(outcome.id, stale=True, expects=False)
            except WrongPartition as error:
                if view is None:  # Only a retry has no view, so the sender looks it up in the new partition.
                    return wire.StartResponse(None, wire.to_wire(error))
                waited = False
            except _NO_EFFECT:
                if view is None:
                    raise
                waited = False
        if view.deduplicated != outcome.deduplicated or outcome.warnings:
            view = msgspec.structs.replace(view, deduplicated=outcome.deduplicated, warnings=outcome.warnings)
        return wire.StartResponse(view, None, waited)

    # ---- mutations -----------------------------------------------------------------------------------------

    async def _command(self, caller: str, payload: bytes) -> bytes:
        call = self._read_command(payload)
        self._check_sender_role(caller, call.command)
        await self._check_leadership(call.term)
        future = self._commands.join(call.operation)
        if future is None:
            self._coordinator.state.tenant_homes.check_caller(current_caller())
            future = self._commands.begin(call.operation)
            self._spawn(
                self._execute_mutation(call),
                call.term,
                "forward.command",
                lambda: self._abandon(call.operation),
            )
        outcome = await future
        if isinstance(outcome, ThaiyyalError):
            raise outcome
        return outcome

    async def _execute_mutation(self, call: wire.CommandCall[Any]) -> None:
        has_committed.set(False)
        try:
            outcome = wire.encode(await call.command.execute(self._coordinator, call.in_doubt))
        except _NO_EFFECT as error:
            has_left_midway = type(error) is WrongPartition and has_committed.get()
            self._commands.forget(call.operation, OutcomeUnknown(error.message) if has_left_midway else error)
        except ThaiyyalError as error:
            self._commands.complete(call.operation, error)
        except Exception as error:
            fault = request_fault(error, type(call.command).__name__, current_caller())
            self._commands.complete(call.operation, fault)
        else:
            (self._commands.complete if call.command.is_remembered else self._commands.forget)(
                call.operation, outcome
            )

    def _abandon(self, operation: str) -> None:
        if self._commands.is_in_flight(operation):
            text = "this node lost leadership while it was processing the request"
            self._commands.forget(operation, OutcomeUnknown(text))

    # ---- queries -------------------------------------------------------------------------------------------

    def _query_handler(
        self, read: Callable[[bytes], Query[Any]]
    ) -> Callable[[str, bytes], Coroutine[Any, Any, bytes]]:
        async def answer(caller: str, payload: bytes) -> bytes:
            query = read(payload)
            self._check_sender_role(caller, query)
            await self._check_leadership()
            return wire.encode(await execute_linearizable(query, self._coordinator))

        return answer

    def _check_sender_role(self, caller: str, query: Query[Any] | Mutation[Any]) -> None:
        """Raise `RequestInvalid` if a worker sends a request that is restricted to voters."""
        if query.allowed_callers == "voters" and self._calls.role_of(caller) == "worker":
            raise role_forbidden_error(self._node_id, type(query).__name__, "worker")

    async def _get(self, caller: str, payload: bytes) -> bytes:
        call = wire.decode_get(payload)
        await self._check_leadership()
        view = await self._coordinator.executions.get(call.execution_id, steps=call.steps, wait_s=call.wait_s)
        return wire.encode(view)

    async def _many(self, caller: str, payload: bytes) -> bytes:
        call = wire.decode_many(payload)
        await self._check_leadership()
        with acting_as(None):  # Each read is checked for its own caller.
            await self._coordinator.commands.read_barrier()
        answers: list[bytes | wire.WireError | None] = []
        bytes_left = _MANY_BYTES_MAX
        for by, reads in call.reads:
            for at in range(0, len(reads), _MANY_SLICE):
                some = reads[at : at + _MANY_SLICE]
                with acting_as(by):
                    found = await self._execute_reads(caller, some) if bytes_left > 0 else [None] * len(some)
                for answer in found:
                    bytes_left -= len(answer) if type(answer) is bytes else 0
                    answers.append(answer if bytes_left > 0 else None)
                await asyncio.sleep(0)
        return wire.encode(answers)

    async def _execute_reads(self, caller: str, reads: list[tuple[str, bytes]]) -> list[Any]:
        async def answer(method: str, payload: bytes) -> object:
            try:
                if method not in self._readers:
                    raise RequestInvalid(f"{method[:100]} is not a query that this node supports")
                query = self._readers[method](payload)
                self._check_sender_role(caller, query)
                return await execute_if_served(query, self._coordinator)
            except ThaiyyalError as error:
                return error
            except Exception as error:  # The other reads may belong to other requests.
                return request_fault(error, method, current_caller())

        gets = [wire.decode_get(payload) for method, payload in reads if method == wire.GET]
        views = iter(
            await self._coordinator.executions.get_many([(each.execution_id, each.steps) for each in gets])
        )
        others = iter(await asyncio.gather(*[answer(*each) for each in reads if each[0] != wire.GET]))
        return [_encode_result(next(views if method == wire.GET else others)) for method, _ in reads]

    async def _events(self, caller: str, payload: bytes) -> AsyncIterator[bytes]:
        """Stream past events in pages, then new ones as they occur. An empty list signals the end of the execution."""
        call = wire.decode_events(payload)
        await self._check_leadership()
        async with contextlib.aclosing(
            event_pages(self._coordinator, call.execution_id, call.after)
        ) as pages:
            async for page in pages:
                yield wire.encode(page)
        view = await self._coordinator.executions.get(call.execution_id, stale=True, expects=False)
        if view.status in TERMINAL:
            nothing: list[ExecutionEvent] = []
            yield wire.encode(nothing)

    async def _indexed(self, caller: str, payload: bytes) -> bytes:
        call = wire.decode_indexed(payload)
        if call.method not in self._served:
            raise Unavailable(f"node {self._node_id} does not support {call.method[:100]}; upgrade it")
        answer, error = b"", None
        try:
            answer = await self._served[call.method](caller, call.payload)
        except (Conflict, NotFound) as refused:  # these errors reveal state too
            error = wire.to_wire(refused)
        return wire.encode(wire.IndexedResponse(self._coordinator.replica.applied_index, answer, error))

    async def _stats(self, caller: str, payload: bytes) -> bytes:
        await self._check_leadership()
        return wire.encode(self._coordinator.stats())


def _encode_result(answer: object) -> bytes | wire.WireError | None:
    """Encode the result of one read. Errors that another leader might not raise become None, so the sender retries."""
    if not isinstance(answer, ThaiyyalError):
        return wire.encode(answer)
    return None if isinstance(answer, _NO_EFFECT) else wire.to_wire(answer)
