"""A node that acts as if its region were cut off from all others. When, and for how long, a drill says
(node/features/regions/drills).

Nothing is closed or handed over: the others find out as they would of a loss, by their timeouts. Links inside the
region stay. One route of the cluster port is answered all the time, for the word that ends it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import Final, Protocol

import aiohttp
from aiohttp import web

from node.cluster.membership.discovery import PeerDiscovery
from node.errors import Unavailable
from node.peers import Mesh, TrafficClass
from node.worker.messages import TaskKey

DRILL_PATH: Final = "/cluster/drill"
drill_message_bytes_max: Final = 1024 * 1024
"""Of a word of a drill, and of its answer: the ids of all members fit."""


class PartitionableAgent(Protocol):
    """`node.worker.agent.WorkerAgent`."""

    def suspend(self) -> list[TaskKey]: ...

    def resume(self) -> None: ...


class SimulatedPartition:
    """Make it before the mesh listens."""

    def __init__(self, mesh: Mesh, discovery: PeerDiscovery) -> None:
        self._mesh = mesh
        self._discovery = discovery
        self._handler: Callable[[bytes], Awaitable[bytes]] | None = None
        self.agent: PartitionableAgent | None = None
        self.reason = ""
        """Why this node is silent, after its name: "is silent for …". "": it is not."""
        mesh.add_route("POST", DRILL_PATH, self._handle_request)

    def begin(self, inside: Collection[str], reason: str) -> list[TaskKey]:
        """Only these nodes are heard and spoken to, and no task starts. The attempts whose end no leader has taken."""
        self.reason = reason
        self._discovery.restrict_to(inside)
        self._mesh.restrict_to(inside, reason)
        return [] if self.agent is None else self.agent.suspend()

    def end(self) -> None:
        """The others are called at once."""
        self.reason = ""
        self._mesh.restrict_to(None)
        self._discovery.restrict_to(None)
        if self.agent is not None:
            self.agent.resume()

    def connected_peers(self, cls: TrafficClass) -> list[str]:
        """With whom this node has such a link."""
        return self._mesh.peers_up(cls)

    def serve(self, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Who answers the words of voters. It raises ValueError for one that it cannot read."""
        self._handler = handler

    async def send(self, node_id: str, message: bytes) -> bytes:
        """The answer of a node, silent or not. Raises Unavailable. The caller holds the timeout."""
        if node_id == self._mesh.node_id and self._handler is not None:
            return await self._handler(message)
        known = self._discovery.get(node_id)  # the mesh forgets a worker that gossip takes for dead
        address = self._mesh.address_of(node_id) or (known.address if known is not None else "")
        if not address:
            raise Unavailable("its address is not known")
        try:
            return await self._mesh.client.post(
                address, DRILL_PATH, message, answer_bytes_max=drill_message_bytes_max
            )
        except (OSError, aiohttp.ClientError) as error:
            raise Unavailable(f"{address} cannot be reached: {error or type(error).__name__}") from error

    async def _handle_request(self, request: web.Request) -> web.Response:
        if not self._mesh.is_from_voter(request):
            raise web.HTTPForbidden(text="only a node that may vote leads a drill")
        size = request.content_length
        if self._handler is None or size is None or size > drill_message_bytes_max:
            raise web.HTTPBadRequest(text="this node takes no such word")
        try:
            response = await self._handler(await request.read())
        except ValueError as error:
            raise web.HTTPBadRequest(text=f"the word cannot be read: {error}"[:200]) from None
        return web.Response(body=response, content_type="application/octet-stream")
