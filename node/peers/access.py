"""Decides which peers this node talks to, and records which peers refuse it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from typing import Final

from aiohttp import web

from node.identity.tls_contexts import PeerName, peer_name
from node.peers.admission import PeerAdmission
from node.peers.settings import TrafficClass

log = logging.getLogger(__name__)

_PERMANENT_REFUSALS: Final = frozenset({"cluster", "protocol", "same_node", "certificate", "removed", "role"})
"""Refusal codes that need an operator's attention. Each is logged once per peer."""


class PeerAccess:
    """Tracks removed members, replaced CAs, admission and simulated partitions."""

    def __init__(self) -> None:
        self.refused: set[str] = set()
        self.is_trusted: Callable[[bytes], bool] | None = None  # once a CA was replaced
        self.admission: PeerAdmission | None = None
        self.allowed_peers: frozenset[str] | None = None  # the only peers during a simulated partition
        self.partition_reason = ""
        self.partition_changed = asyncio.Event()
        self.logged_refusals: set[tuple[str, str]] = set()  # logged refusals by peers that still apply

    def restrict_to(self, peers: Collection[str] | None, why: str) -> None:
        """Start a simulated partition, or end it with None."""
        self.allowed_peers, self.partition_reason = None if peers is None else frozenset(peers), why
        self.partition_changed.set()
        self.partition_changed = asyncio.Event()

    def is_partitioned_from(self, peer: str) -> bool:
        return self.allowed_peers is not None and peer not in self.allowed_peers

    def rejection_reason(self, peer: str, cls: TrafficClass) -> str:
        """Return why a peer that was not removed must retry later, or "" to admit it."""
        if self.allowed_peers is not None and peer not in self.allowed_peers:
            return self.partition_reason
        return "" if self.admission is None else self.admission.rejection_reason(peer, cls)

    def record_refusal(self, who: str, code: str, reason: str) -> None:
        """Record a refused connection to a peer. Permanent refusals are logged once."""
        if code not in _PERMANENT_REFUSALS or (who, code) in self.logged_refusals:
            return
        self.logged_refusals.add((who, code))
        log.warning(
            "this node and a peer cannot connect",
            extra={"event": "links.refused_by", "peer": who, "code": code, "reason": reason},
        )

    def clear_refusals(self, peer: str) -> None:
        """Forget the refusals of a peer that is now connected."""
        self.logged_refusals = {refusal for refusal in self.logged_refusals if refusal[0] != peer}

    def certified(self, request: web.Request) -> PeerName | None:
        """Return the name in a request's certificate.

        If its CA is no longer trusted, raise 403 and close the connection, so that a real member reconnects.
        """
        transport = request.transport
        if transport is None:
            return None
        session = transport.get_extra_info("ssl_object")
        name = peer_name(session)
        if name and self.is_trusted and not self.is_trusted(session.getpeercert(True)):
            log.info(
                "closing a connection whose certificate is from a retired CA",
                extra={"event": "links.untrusted", "peer": name.node_id},
            )
            transport.abort()
            raise web.HTTPForbidden(text="the certificate is from a retired CA")
        return name
