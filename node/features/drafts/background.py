"""The leader removes drafts whose time is up. Nobody sees them from that moment on; this frees their room."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, Self

from node.cluster.background import Around, Part
from node.coordinator.coordinator import Coordinator
from node.errors import ThaiyyalError
from node.features.drafts.state import DRAFTS, ExpireDrafts

LOOK_S: Final = 600.0


class Expiry(Part):
    """Of one node."""

    is_for_leading = True

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node.coordinator)

    def __init__(self, coordinator: Coordinator | None) -> None:
        self._coordinator = coordinator

    async def run(self) -> None:
        """See Part."""
        while True:
            await asyncio.sleep(LOOK_S)
            with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                await self.look()

    async def look(self) -> None:
        """Raises what a proposal does."""
        leader = self._coordinator
        if leader is None or not leader.is_leading:
            return
        over = DRAFTS.of(leader.state).over(leader.cluster_clock.now(), leader.state.limits.drafts)
        for tenant in dict.fromkeys(tenant for tenant, _ in over):
            await leader.propose(ExpireDrafts(tenant))
