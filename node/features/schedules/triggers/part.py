"""All that one node does for triggers, put together."""

from __future__ import annotations

import asyncio
from typing import Any

from node.cluster.background import Around
from node.features.schedules.triggers.duty import Means
from node.features.schedules.triggers.holders import Holder
from node.features.schedules.triggers.office import Office
from node.features.schedules.triggers.peeking import Peeking
from node.features.schedules.triggers.wire import HOLD, PEEK


class Triggering:
    """Every node may hold; one that may lead has an office."""

    def __init__(self, node: Around) -> None:
        self.holder = Holder(
            Means(
                node_id=node.node_id,
                ask=node.ask,
                start=node.start,
                sources=node.hosts,
                sealer_for_new=node.vault.sealer_for_new,
            )
        )
        self._office = (
            Office(node.coordinator, node.calls, node.watch) if node.coordinator is not None else None
        )
        node.calls.serve(HOLD, self.holder.hold)
        node.calls.serve(PEEK, Peeking(node.hosts).peek)

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as group:
            if self._office is not None:
                group.create_task(self._office.run(), name="triggers.office")
            await self.holder.run()

    def figures(self) -> dict[str, Any]:
        """See Part."""
        return self.holder.figures() | (self._office.figures() if self._office is not None else {})
