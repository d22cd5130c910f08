"""What every node does for analytics: it keeps its tables, if it has a history, and ends processes that nobody
needs."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Self, TypeVar

from node.api.tables import HasTables
from node.beat import until_beat
from node.cluster.background import Around
from node.features.analytics.exchange.logs import Logs
from node.features.analytics.goals.watching import Watching
from node.features.analytics.process.children import IDLE_S
from node.features.analytics.step import StepAnswers
from node.features.analytics.tables_of_cluster import TablesOfCluster
from node.inquiry import Answered, Inquiry, Whose

A = TypeVar("A")


class Analytics(HasTables):
    """Puts together what works in the background."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """No process is started yet. Raises sqlite3.Error."""
        return cls(node)

    def __init__(self, node: Around) -> None:
        self.tables = TablesOfCluster(node)
        self.goals = Watching(self.tables)
        self.logs = Logs(self.tables)
        self.steps = StepAnswers(self.tables)

    async def ask(self, inquiry: Inquiry[A], whose: Whose) -> Answered[A]:
        """See HasTables."""
        return await self.tables.ask(inquiry, whose)

    async def run(self) -> None:
        """See Part."""
        tables = self.tables
        async with asyncio.TaskGroup() as parts:
            if tables.upkeep is not None and tables.copying is not None:
                parts.create_task(tables.upkeep.run(), name="analytics.upkeep")
                parts.create_task(tables.copying.run(), name="analytics.copying")
            parts.create_task(self.goals.run(), name="analytics.goals")
            parts.create_task(self.logs.run(), name="analytics.logs")
            while True:
                await until_beat(IDLE_S / 5)
                await tables.readers.end_idle(asyncio.get_running_loop().time() - IDLE_S)

    async def close(self) -> None:
        """Ends the processes."""
        await self.tables.readers.close()
        if self.tables.upkeep is not None:
            await self.tables.upkeep.close()

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        tables, upkeep, coordinator = self.tables, self.tables.upkeep, self.tables.node.coordinator
        if upkeep is None or coordinator is None:
            return {}
        now = coordinator.cluster_clock.now()
        return {
            "bytes": upkeep.bytes,
            "taken_total": upkeep.taken_total,
            "behind_s": now - upkeep.complete_until(now),
            "queries_total": tables.counts["queries_total"],
            "queries": tables.readers.busy,
            **self.goals.figures(),
        }
