"""Makes a node act as if its region were partitioned from the others, for drills.

Nothing is closed or handed over, so other nodes detect the partition by timeouts, as in a real outage. Connections
within the region continue. One route of the cluster port stays reachable, so that the drill can be ended.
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
"""The maximum size of a drill message or its response. It fits the ids of all members."""


class PartitionableAgent(Protocol):
    """The methods of `node.worker.agent.WorkerAgent` that a simulated partition uses."""

    def suspend(self) -> list[TaskKey]: ...

    def resume(self) -> None: ...


class SimulatedPartition:
    """Starts and ends a simulated partition on one node. Create it before the mesh listens."""

    def __init__(self, mesh: Mesh, discovery: PeerDiscovery) -> None:
        self._mesh = mesh
        self._discovery = discovery
        self._handler: Callable[[bytes], Awaitable[bytes]] | None = None
        self.agent: PartitionableAgent | None = None
        self.reason = ""
        """A phrase that follows the node's name in messages ("is silent for …"), or "" if it is not partitioned."""
        mesh.add_route("POST", DRILL_PATH, self._handle_request)

    def begin(self, inside: Collection[str], reason: str) -> list[TaskKey]:
        """Communicate only with the nodes in `inside`, and start no tasks.

        Returns the attempts whose results no leader has accepted yet.
        """
        self.reason = reason
        self._discovery.restrict_to(inside)
        self._mesh.restrict_to(inside, reason)
        return [] if self.agent is None else self.agent.suspend()

    def end(self) -> None:
        """End the partition and reconnect immediately."""
        self.reason = ""
        self._mesh.restrict_to(None)
        self._discovery.restrict_to(None)
        if self.agent is not None:
            self.agent.resume()

    def connected_peers(self, cls: TrafficClass) -> list[str]:
        """Return the peers to which this node has a connection of this class."""
        return self._mesh.peers_up(cls)

    def serve(self, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Set the handler for drill messages from voters. It must raise `ValueError` for a malformed message."""
        self._handler = handler

    async def send(self, node_id: str, message: bytes) -> bytes:
        """Send a drill message to a node, even a partitioned one. The caller sets the timeout. Raises
        `Unavailable`.
        """
        if node_id == self._mesh.node_id and self._handler is not None:
            return await self._handler(message)
        known = self._discovery.get(node_id)  # the mesh drops workers that gossip considers dead
        address = self._mesh.address_of(node_id) or (known.address if known is not None else "")
        if not address:
            raise Unavailable("its address is not known")
        try:
            return await self._mesh.client.post(
                address, DRILL_PATH, message, answer_bytes_max=drill_message_bytes_max
            )
        except (OSError, aiohttp.ClientError) as error:
            raise Unavailable(f"{address} cannot be reached: {str(error) or type(error).__name__}") from error

    async def _handle_request(self, request: web.Request) -> web.Response:
        if not self._mesh.is_from_voter(request):
            raise web.HTTPForbidden(text="only a node with the voter role can run a drill")
        size = request.content_length
        if self._handler is None or size is None or size > drill_message_bytes_max:
            raise web.HTTPBadRequest(text="this node does not accept drill messages")
        try:
            response = await self._handler(await request.read())
        except ValueError as error:
            raise web.HTTPBadRequest(text=f"the drill message is malformed: {error}"[:200]) from None
        return web.Response(body=response, content_type="application/octet-stream")
