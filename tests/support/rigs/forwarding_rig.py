"""Connects the engines of one process through fake peer connections that a test can break or delay."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from node.cluster.leader_watch import LeaderWatch
from node.cluster.payloads.engine import PayloadEngine
from node.cluster.rpc.engine_server import EngineServer
from node.cluster.rpc.forwarding import ClusterEngine
from node.coordinator.coordinator import Coordinator
from node.coordinator.run import commands as c
from node.coordinator.state.effects import Effects, StartAccepted
from node.errors import OutcomeUnknown, Unavailable
from node.features import leader_request_types
from node.identity.node_roles import NodeRole

Handler = Callable[[str, bytes], Coroutine[Any, Any, bytes]]
StreamHandler = Callable[[str, bytes], AsyncIterator[bytes]]


class Wires:
    """Routes the calls of all nodes. A test can break calls in flight, or buffer requests and deliver them later."""

    def __init__(self) -> None:
        self.nodes: dict[str, WireCalls] = {}
        self.cut_pairs: set[frozenset[str]] = set()
        self.held: list[tuple[str, str, str, bytes]] = []  # (caller, peer, method, payload)
        self.holding = False
        self.sent: Counter[str] = Counter()
        self.pending: dict[asyncio.Future[Any], tuple[frozenset[str], asyncio.Task[Any] | None]] = {}
        self.roles: dict[str, NodeRole] = {}  # The roles from certificates, if any.
        self.late: set[asyncio.Task[Any]] = set()

    def node(self, node_id: str) -> WireCalls:
        self.nodes[node_id] = calls = WireCalls(self, node_id)
        return calls

    def break_link(self, one: str, other: str, *, stays_cut: bool = False) -> None:
        """Abort the calls in flight between two nodes. Callers get `OutcomeUnknown`, and handlers are cancelled."""
        pair = frozenset((one, other))
        if stays_cut:
            self.cut_pairs.add(pair)
        for answer, (ends, handler) in list(self.pending.items()):
            if ends == pair:
                if handler is not None:
                    handler.cancel()
                if not answer.done():
                    answer.set_exception(OutcomeUnknown(f"the link between {one} and {other} broke"))

    def kill(self, node_id: str) -> None:
        """Simulate the death of a node's process."""
        for other in list(self.nodes):
            if other != node_id:
                self.break_link(node_id, other, stays_cut=True)
        del self.nodes[node_id]

    def heal(self) -> None:
        self.cut_pairs.clear()

    def deliver_held(self) -> list[asyncio.Task[bytes]]:
        """Deliver the buffered requests to their handlers. The callers do not receive the responses."""
        held, self.held = self.held, []
        self.holding = False
        tasks = []
        for caller, peer, method, payload in held:
            work = self.nodes[peer].handlers[method](caller, payload)
            tasks.append(asyncio.ensure_future(work))
        return tasks


class WireCalls:
    """One node's `Calls`."""

    def __init__(self, wires: Wires, node_id: str) -> None:
        self._wires = wires
        self.node_id = node_id
        self.handlers: dict[str, Handler] = {}
        self.streams: dict[str, StreamHandler] = {}

    def serve(self, method: str, handler: Handler) -> None:
        self.handlers[method] = handler

    def serve_stream(self, method: str, handler: StreamHandler) -> None:
        self.streams[method] = handler

    def role_of(self, peer: str) -> NodeRole | None:
        return self._wires.roles.get(peer)

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        wires = self._wires
        wires.sent[method] += 1
        if peer == self.node_id:
            return await self.handlers[method](peer, payload)
        pair = frozenset((peer, self.node_id))
        if pair in wires.cut_pairs or peer not in wires.nodes:
            raise Unavailable(f"no link to {peer}; nothing was sent")
        answer: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        handler: asyncio.Task[bytes] | None = None
        if wires.holding:
            wires.held.append((self.node_id, peer, method, payload))
        else:
            work = wires.nodes[peer].handlers[method](self.node_id, payload)
            handler = asyncio.ensure_future(work)
            handler.add_done_callback(lambda done: _pass_on(done, answer))
        wires.pending[answer] = (pair, handler)
        try:
            async with asyncio.timeout(timeout_s):
                return await answer
        except TimeoutError:
            raise OutcomeUnknown(f"{peer} did not answer in time") from None
        finally:
            del wires.pending[answer]
            if handler is not None:
                handler.cancel()

    async def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]:
        wires = self._wires
        wires.sent[method] += 1
        pair = frozenset((peer, self.node_id))
        if pair in wires.cut_pairs or peer not in wires.nodes:
            raise Unavailable(f"no link to {peer}; nothing was sent")
        chunks = wires.nodes[peer].streams[method](self.node_id, payload)
        broken: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        wires.pending[broken] = (pair, None)
        try:
            while True:
                following = asyncio.ensure_future(anext(chunks, None))
                try:
                    await asyncio.wait({following, broken}, return_when=asyncio.FIRST_COMPLETED)
                    if broken.done():
                        broken.result()
                finally:
                    following.cancel()
                    await _wait_despite_cancellation(following)
                chunk = following.result()
                if chunk is None:
                    return
                yield chunk
        finally:
            del wires.pending[broken]
            await chunks.aclose()  # type: ignore[attr-defined]


async def _wait_despite_cancellation(task: asyncio.Future[Any]) -> None:
    """Wait for a cancelled read of a stream, which cannot be closed before the read ends."""
    try:
        if not task.done():
            await asyncio.wait({task})
    except asyncio.CancelledError:
        await _wait_despite_cancellation(task)
        raise


def _pass_on(done: asyncio.Future[bytes], answer: asyncio.Future[bytes]) -> None:
    if done.cancelled():
        if not answer.done():
            answer.set_exception(OutcomeUnknown("the handler was cancelled"))
        return
    error = done.exception()
    if answer.done():
        return
    if error is not None:
        answer.set_exception(error)
    else:
        answer.set_result(done.result())


class StartCounter:
    """Tracks the batches in which each execution id was actually started, across all watched replicas.

    A batch counts once, even if several replicas apply it, or one applies it again after a restart.
    """

    def __init__(self) -> None:
        self._batches: dict[str, set[tuple[int, float]]] = {}

    def watch(self, coordinator: Coordinator) -> None:
        """Count the starts that this replica applies from now on."""
        apply_further = coordinator.replica.on_applied

        def applied(batch: c.Batch, fx: Effects) -> None:
            for answer in fx.answers:
                if type(answer) is StartAccepted and not answer.deduplicated:
                    self._batches.setdefault(answer.id, set()).add((batch.token, batch.now))
            apply_further(batch, fx)

        coordinator.replica.on_applied = applied

    def times(self, execution_id: str) -> int:
        return len(self._batches.get(execution_id, ()))

    def ids(self) -> list[str]:
        return list(self._batches)


def engine_of(coordinator: Coordinator, **edge: Any) -> ClusterEngine:
    """Return the engine of a single-node leader. With the extra arguments in `edge`, return a `PayloadEngine`."""
    watch = LeaderWatch()
    watch.set("n1", 1)
    calls = Wires().node("n1")
    EngineServer(calls, coordinator, watch, node_id="n1", request_types=leader_request_types())
    make: type[ClusterEngine] = PayloadEngine if edge else ClusterEngine
    return make(node_id="n1", local=coordinator, calls=calls, watch=watch, **edge)
