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

from node.cluster.neighbours import Neighbours
from node.errors import Unavailable
from node.links import LinkClass, Mesh
from node.worker.messages import TaskKey

WORD_PATH: Final = "/cluster/drill"
word_bytes_max: Final = 1024 * 1024
"""Of a word of a drill, and of its answer: the ids of all members fit."""


class Working(Protocol):
    """`node.worker.agent.WorkerAgent`."""

    def fall_silent(self) -> list[TaskKey]: ...

    def speak_again(self) -> None: ...


class Silence:
    """Make it before the mesh listens."""

    def __init__(self, mesh: Mesh, neighbours: Neighbours) -> None:
        self._mesh = mesh
        self._neighbours = neighbours
        self._hear: Callable[[bytes], Awaitable[bytes]] | None = None
        self.agent: Working | None = None
        self.reason = ""
        """Why this node is silent, after its name: "is silent for …". "": it is not."""
        mesh.add_route("POST", WORD_PATH, self._take_word)

    def begin(self, inside: Collection[str], reason: str) -> list[TaskKey]:
        """Only these nodes are heard and spoken to, and no task starts. The attempts whose end no leader has taken."""
        self.reason = reason
        self._neighbours.keep_among(inside)
        self._mesh.keep_among(inside, reason)
        return [] if self.agent is None else self.agent.fall_silent()

    def end(self) -> None:
        """The others are called at once."""
        self.reason = ""
        self._mesh.keep_among(None)
        self._neighbours.keep_among(None)
        if self.agent is not None:
            self.agent.speak_again()

    def linked(self, cls: LinkClass) -> list[str]:
        """With whom this node has such a link."""
        return self._mesh.peers_up(cls)

    def serve(self, hear: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Who answers the words of voters. It raises ValueError for one that it cannot read."""
        self._hear = hear

    async def tell(self, node_id: str, word: bytes) -> bytes:
        """The answer of a node, silent or not. Raises Unavailable. The caller holds the timeout."""
        if node_id == self._mesh.node_id and self._hear is not None:
            return await self._hear(word)
        known = self._neighbours.get(node_id)  # the mesh forgets a worker that gossip takes for dead
        address = self._mesh.address_of(node_id) or (known.address if known is not None else "")
        if not address:
            raise Unavailable("its address is not known")
        try:
            return await self._mesh.client.ask(address, WORD_PATH, word, answer_bytes_max=word_bytes_max)
        except (OSError, aiohttp.ClientError) as error:
            raise Unavailable(f"{address} cannot be reached: {error or type(error).__name__}") from error

    async def _take_word(self, request: web.Request) -> web.Response:
        if not self._mesh.is_of_voter(request):
            raise web.HTTPForbidden(text="only a node that may vote leads a drill")
        size = request.content_length
        if self._hear is None or size is None or size > word_bytes_max:
            raise web.HTTPBadRequest(text="this node takes no such word")
        try:
            answer = await self._hear(await request.read())
        except ValueError as error:
            raise web.HTTPBadRequest(text=f"the word cannot be read: {error}"[:200]) from None
        return web.Response(body=answer, content_type="application/octet-stream")
