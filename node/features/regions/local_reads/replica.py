"""Serves reads from a replica, for its own node and for the nodes in its region that have none."""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from node.cluster.rpc import wire as engine_wire
from node.cluster.rpc.event_pages import event_pages
from node.cluster.rpc.queries import Query, RequestType, execute_if_served, group_by_method, request_decoder
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import TERMINAL, ExecutionView
from node.coordinator.leader.reads.eta_source import FETCH_AGE_MIN_S
from node.coordinator.leader.reads.execution_reads import running_per_leader
from node.coordinator.state.executions.execution import AttemptKey
from node.errors import RequestInvalid, ThaiyyalError, Unavailable
from node.features.regions.local_reads import wire
from node.features.regions.local_reads.lag_monitor import ReplicaLagMonitor
from node.features.regions.local_reads.topology import RegionTopology
from node.identity.node_roles import role_forbidden_error

Handler = Callable[[bytes], Awaitable[bytes]]


class LocalReadServer:
    """Handles the region-local read RPCs on a node with a replica."""

    def __init__(
        self,
        *,
        coordinator: Coordinator,
        calls: engine_wire.EngineRpc,
        topology: RegionTopology,
        lag_monitor: ReplicaLagMonitor,
        request_types: Iterable[RequestType],
        handlers: Mapping[str, Handler],
        wall: Callable[[], float] = time.time,
    ) -> None:
        """Create the server. `handlers` is a live view of `NodeContext.replica_reads`."""
        self._coordinator = coordinator
        self._calls = calls
        self._topology = topology
        self._lag_monitor = lag_monitor
        self._wall = wall
        self._local_query_types = [
            kind for kind in request_types if issubclass(kind, Query) and kind.allows_local_read
        ]
        self._readers: dict[str, Callable[[bytes], Query[Any]]] = {}
        self._handlers = handlers
        calls.serve(wire.READ, self._on_read)
        calls.serve(wire.STATUS, self._on_status)
        calls.serve_stream(wire.EVENTS, self._on_events)

    async def _on_status(self, caller: str, payload: bytes) -> bytes:
        index = self._coordinator.replica.applied_index if self._lag_monitor.is_complete() else None
        return engine_wire.encode(
            wire.LocalReplicaStatus(
                index, self._topology.eligible_voters(), self._lag_monitor.has_current_access_data()
            )
        )

    async def _on_read(self, caller: str, payload: bytes) -> bytes:
        call = engine_wire.decoded(payload, wire.LocalReadRequest)
        if not await self._lag_monitor.may_serve(call.floor, is_cut_off=call.is_cut_off):
            return engine_wire.encode(wire.LocalReadResponse())
        answer = error = None
        try:
            self._coordinator.commands.check_caller()
            answer = await self._with_running(
                await self._prepare_read(caller, call), is_cut_off=call.is_cut_off
            )
        except ThaiyyalError as refused:
            error = engine_wire.to_wire(refused)
        replica = self._coordinator.replica
        age_s = max(self._wall() - replica.state.now, 0.0)
        return engine_wire.encode(wire.LocalReadResponse(replica.applied_index, age_s, answer, error))

    async def _prepare_read(self, caller: str, call: wire.LocalReadRequest) -> Callable[[], Awaitable[bytes]]:
        """Perform any requested wait, then return a function that computes the response and may be called twice."""
        if call.method in self._handlers:
            return partial(self._handlers[call.method], call.payload)
        if call.method == engine_wire.GET:
            get = engine_wire.decoded(call.payload, engine_wire.GetCall)
            if get.wait_s > 0:
                await self._wait(get, is_cut_off=call.is_cut_off)
            return partial(self._get, get)
        query = self._decode_query(call)
        if query.allowed_callers == "voters" and self._calls.role_of(caller) == "worker":
            raise role_forbidden_error(self._topology.node_id, type(query).__name__, "worker")

        async def answer() -> bytes:
            return engine_wire.encode(await execute_if_served(query, self._coordinator))

        return answer

    def _decode_query(self, call: wire.LocalReadRequest) -> Query[Any]:
        if not self._readers:
            self._readers = {
                method: request_decoder(kinds)
                for method, kinds in group_by_method(self._local_query_types).items()
            }
        with contextlib.suppress(KeyError, msgspec.MsgspecError, UnicodeDecodeError):
            return self._readers[call.method](call.payload)
        raise RequestInvalid(f"only the leader can serve this {call.method[:100]} query")

    async def _with_running(self, work: Callable[[], Awaitable[bytes]], *, is_cut_off: bool) -> bytes:
        """Run a read using the leader's last report of running attempts, which the log does not record."""
        used_running = False

        def runs(key: AttemptKey) -> bool:
            nonlocal used_running
            used_running = True
            return key in (self._lag_monitor.running or ())

        before = running_per_leader.set(runs)
        try:
            answer = await work()
            if used_running and not is_cut_off:
                if await self._lag_monitor.refresh_running():
                    answer = await work()
                if self._lag_monitor.running is None:
                    raise Unavailable("only the leader knows which attempts are running")
            return answer
        finally:
            running_per_leader.reset(before)

    async def _local_execution(self, execution_id: str, *, wait_s: float = 0.0) -> ExecutionView:
        return await self._coordinator.executions.get(execution_id, wait_s=wait_s, stale=True, expects=False)

    async def _wait(self, get: engine_wire.GetCall, *, is_cut_off: bool) -> None:
        if not is_cut_off:
            await self._lag_monitor.while_current(self._local_execution(get.execution_id, wait_s=get.wait_s))
        elif (await self._local_execution(get.execution_id)).status not in TERMINAL:
            raise Unavailable("this replica cannot observe the end of the execution")

    async def _get(self, get: engine_wire.GetCall) -> bytes:
        coordinator = self._coordinator
        view = await coordinator.executions.get(
            get.execution_id, steps=get.steps, stale=True, expects=not get.wait_s
        )
        is_expected = not (get.wait_s or coordinator.is_leading or view.status in TERMINAL)
        if is_expected and coordinator.cluster_clock.now() - view.created_at >= FETCH_AGE_MIN_S:
            self._lag_monitor.request_eta(view.id)
            if self._topology.is_in_touch():
                view = replace(view, expected_end=self._lag_monitor.ends.get(view.id))
        return engine_wire.encode(view)

    async def _on_events(self, caller: str, payload: bytes) -> AsyncIterator[bytes]:
        """Stream an execution's events. The final empty list is omitted if the rest must be read elsewhere."""
        call, coordinator = engine_wire.decoded(payload, wire.LocalReadRequest), self._coordinator
        request = engine_wire.decoded(call.payload, engine_wire.EventsCall)
        if not await self._lag_monitor.may_serve(call.floor, is_cut_off=call.is_cut_off):
            return
        id, after = request.execution_id, request.after
        if call.is_cut_off:
            has_ended = (await self._local_execution(id)).status in TERMINAL
            while page := await coordinator.executions.history(id, after=after):
                after = page[-1].seq
                yield engine_wire.encode(wire.LocalEventsPage(coordinator.replica.applied_index, page))
        else:
            async with contextlib.aclosing(event_pages(coordinator, id, after, stale=True)) as pages:
                while more := await self._lag_monitor.while_current(anext(pages, None)):
                    yield engine_wire.encode(wire.LocalEventsPage(coordinator.replica.applied_index, more))
            has_ended = (await self._local_execution(id)).status in TERMINAL
        if has_ended:
            yield engine_wire.encode(wire.LocalEventsPage(coordinator.replica.applied_index, []))
