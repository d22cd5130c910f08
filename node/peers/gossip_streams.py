"""Carries gossip's requests over the cluster port, as POST /cluster/gossip on keep-alive connections."""

from __future__ import annotations

import logging
from typing import Final

import aiohttp
from aiohttp import web

from gossip.errors import StreamFailed
from gossip.messages import Address
from gossip.stream import FRAME_BYTES_MAX, Respond
from node.errors import Unavailable
from node.identity.tls_contexts import explain_tls_error, is_another_cluster
from node.peers.hello import removed_text
from node.peers.mesh import Mesh
from node.peers.port_client import PeerRequestRefused

log = logging.getLogger(__name__)

GOSSIP_PATH = "/cluster/gossip"
_FOREIGN_MAX: Final = 1_000
"""The maximum number of addresses of other clusters that are logged, once each. There are normally few seeds."""


class MeshStreams:
    """Implements `gossip.stream.Streams`. Create it before the mesh listens.

    With TLS, it responds only to nodes that have a certificate of this cluster.
    """

    def __init__(self, mesh: Mesh) -> None:
        self._mesh = mesh
        self._respond: Respond | None = None
        self._bound_here = False
        self._foreign: set[str] = set()
        self._silent: set[str] = set()
        self._has_met = False  # whether another member was reached since startup
        self.refused = 0
        mesh.add_route("POST", GOSSIP_PATH, self._serve_one)

    async def serve(self, host: str, port: int, respond: Respond) -> int:
        """Serve gossip on the mesh's port, which starts listening if it does not yet."""
        if self._mesh.port is None:
            await self._mesh.listen(host, port)
            self._bound_here = True
        elif port not in (0, self._mesh.port):
            raise OSError(f"the peer mesh listens on port {self._mesh.port}, but gossip needs port {port}")
        self._respond = respond
        bound = self._mesh.port
        assert bound is not None
        return bound

    async def ask(self, address: Address, request: bytes) -> bytes:
        endpoint = str(address)
        try:
            try:
                response = await self._request(endpoint, request)
            except aiohttp.ClientConnectorError:
                raise
            except aiohttp.ServerDisconnectedError, aiohttp.ClientOSError:
                # A pooled connection was closed, or its host restarted. The request is safe to repeat.
                response = await self._request(endpoint, request)
            self._foreign.discard(endpoint)
            self._silent.discard(endpoint)
            self._has_met = True
            return response
        except (OSError, aiohttp.ClientError, Unavailable) as error:
            explained = explain_tls_error(error, endpoint)
            if explained is not None and is_another_cluster(error):
                self._silent.discard(endpoint)
                self._log_foreign(endpoint, explained)
            elif len(self._silent) < _FOREIGN_MAX:
                self._silent.add(endpoint)
            if isinstance(error, PeerRequestRefused) and error.response_text == removed_text(
                self._mesh.node_id
            ):
                explained = f"the node at {endpoint} reports that this node was removed from the cluster"
                self._mesh.record_refusal(endpoint, "removed", explained)
            reason = error.os_error.strerror if isinstance(error, aiohttp.ClientConnectorError) else error
            raise StreamFailed(explained or f"no response from {address}: {reason}") from error

    def foreign(self) -> list[str]:
        """Return the contacted addresses if all of them belong to another cluster, and otherwise [].

        A node that has reached a member of its own cluster always returns [], because at worst it has lost contact.
        """
        return [] if self._silent or self._has_met else sorted(self._foreign)

    def _log_foreign(self, address: str, explained: str) -> None:
        """Log, once per address, that it belongs to another cluster. This needs an operator to fix it."""
        if address in self._foreign or len(self._foreign) >= _FOREIGN_MAX:
            return
        self._foreign.add(address)
        log.error(
            "%s; this node cannot join it",
            explained,
            extra={
                "event": "gossip.another_cluster",
                "address": address,
                "what_to_do": "This node's data directory ties it to its original cluster. If it should join the other "
                "cluster (for example, after a recovery or restore), stop it, and start it with an empty "
                "--data-dir, --join and a new token. Data that exists only in the old directory will not "
                "be in that cluster.",
            },
        )

    async def _request(self, address: str, request: bytes) -> bytes:
        return await self._mesh.client.post(address, GOSSIP_PATH, request, answer_bytes_max=FRAME_BYTES_MAX)

    async def close(self) -> None:
        """Stop responding. If `serve` made the mesh listen, it stops accepting, but existing connections remain."""
        self._respond = None
        if self._bound_here:
            self._bound_here = False
            await self._mesh.stop_listening()

    async def _serve_one(self, request: web.Request) -> web.Response:
        caller = self._mesh.caller_id(request)
        respond = self._respond
        if (self._mesh.tls and caller is None) or respond is None:
            self.refused += 1
            raise web.HTTPForbidden(text="only cluster members may use gossip")
        body = await request.read()
        # check again: the peer may have been removed, or its CA replaced, during a slow body
        self._mesh.caller_id(request)
        response = respond(body)
        if response is None:
            self.refused += 1
            raise web.HTTPForbidden(text="the request is not from a cluster member")
        self._has_met = self._has_met or caller != self._mesh.node_id
        return web.Response(body=response, content_type="application/octet-stream")
