"""The leader removes drafts whose time is up. Nobody sees them from that moment on; this frees their room."""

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
    """Of one node."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """See Part."""
        return cls(node.coordinator)

    def __init__(self, coordinator: Coordinator | None) -> None:
        self._coordinator = coordinator

    async def run(self) -> None:
        """See Part."""
        while True:
            await asyncio.sleep(SWEEP_INTERVAL_S)
            with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                await self.expire_drafts()

    async def expire_drafts(self) -> None:
        """Raises what a proposal does."""
        leader = self._coordinator
        if leader is None or not leader.is_leading:
            return
        expired = DRAFTS.of(leader.state).expired(leader.cluster_clock.now(), leader.state.limits.drafts)
        for tenant in dict.fromkeys(tenant for tenant, _ in expired):
            await leader.propose(ExpireDrafts(tenant))
