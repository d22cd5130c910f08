"""The parts of a move that copy a tenant's files.

| data | reaches the target | when |
| --- | --- | --- |
| payloads | as chunks, on a majority of its voters | before `Open` |
| history, recordings and feature records | through its log | before `Open` |
| step logs, analytics and audit records | through `BackgroundService.send_tenant` | after `Open` |
"""

from __future__ import annotations

import asyncio

from node.cluster.background import NodeContext
from node.coordinator.coordinator import Coordinator
from node.features.partitions.moves.parts import MovePart
from node.features.partitions.tenant_files.history import HistoryPart
from node.features.partitions.tenant_files.payloads import PayloadPart

__all__ = ["HistoryPart", "PayloadPart", "ServiceDataPart"]


class ServiceDataPart(MovePart):
    """Has each feature send its own files. The tenant works without them, so they do not prolong its pause."""

    async def copy(self) -> int:
        return 0

    async def finish(self) -> None:
        """Do nothing, because everything is sent in `complete`."""

    @classmethod
    async def complete(
        cls, node: NodeContext, leader: Coordinator, tenant: str, epoch: int, target: str
    ) -> None:
        # A slow or failing service must not delay the others.
        sends = [service.send_tenant(tenant, target, epoch) for service in node.background.values()]
        for outcome in await asyncio.gather(*sends, return_exceptions=True):
            if outcome is not None:
                raise outcome
