"""Deletes expired drafts on the leader. They are hidden as soon as they expire; this frees their storage."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, Self

from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.errors import ThaiyyalError
from node.features.editor.drafts.state import DRAFTS, ExpireDrafts

SWEEP_INTERVAL_S: Final = 600.0


class DraftExpiryService(BackgroundService):
    """Periodically deletes expired drafts while this node is the leader."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        return cls(node.coordinator)

    def __init__(self, coordinator: Coordinator | None) -> None:
        self._coordinator = coordinator

    async def run(self) -> None:
        """Delete expired drafts every `SWEEP_INTERVAL_S`."""
        while True:
            await asyncio.sleep(SWEEP_INTERVAL_S)
            with suppress(ThaiyyalError):  # the next sweep or the next leader retries
                await self.expire_drafts()

    async def expire_drafts(self) -> None:
        """Propose deleting each tenant's expired drafts. Errors of the proposal are raised."""
        leader = self._coordinator
        if leader is None or not leader.is_leading:
            return
        expired = DRAFTS.of(leader.state).expired(leader.cluster_clock.now(), leader.state.limits.drafts)
        for tenant in dict.fromkeys(tenant for tenant, _ in expired if leader.serves(tenant)):
            await leader.commands.propose(ExpireDrafts(tenant))
