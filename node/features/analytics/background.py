"""The analytics background service, which runs on every node.

It maintains the tables if the node stores the history, and stops idle processes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from node.api.shared.analytics import AnalyticsQueryService
from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsResult, TenantScope
from node.cluster.background import NodeContext
from node.features.analytics.exchange.log_replicator import ImportedLogReplicator
from node.features.analytics.process.supervisor import IDLE_S
from node.features.analytics.query_router import AnalyticsQueryRouter
from node.features.analytics.slos.monitor import SloMonitor
from node.features.analytics.step import AnalyticsStepHandler
from node.features.analytics.tenant_transfer import TenantTransfer
from node.system.beat import until_beat


class AnalyticsService(AnalyticsQueryService):
    """Creates and runs the background components of analytics."""

    def __init__(self, node: NodeContext) -> None:
        self.tables = AnalyticsQueryRouter(node)
        self.slo_monitor = SloMonitor(self.tables)
        self.logs = ImportedLogReplicator(self.tables)
        self.steps = AnalyticsStepHandler(self.tables)
        self._transfer: TenantTransfer | None = None
        ingestion, replicator = self.tables.ingestion, self.tables.replicator
        if node.coordinator is not None and ingestion is not None and replicator is not None:
            self._transfer = TenantTransfer(node, self.logs, node.coordinator, ingestion, replicator)

    async def run_query[A](self, query: AnalyticsQuery[A], scope: TenantScope) -> AnalyticsResult[A]:
        """Run a query on this node or on another voter."""
        return await self.tables.run_query(query, scope)

    async def scrub(self) -> None:
        """Erase deleted data from this voter's tables."""
        if self.tables.ingestion is not None:
            await self.tables.ingestion.scrub()

    async def send_tenant(self, tenant: str, target: str, epoch: int) -> None:
        """Send the tenant's rows and imported logs."""
        if self._transfer is not None:
            await self._transfer.send(tenant, target)

    async def delete_departed(self) -> None:
        """Delete the rows and the files of the tenants that have left."""
        if self.tables.ingestion is not None:
            await self.tables.ingestion.erase_departed()

    async def run(self) -> None:
        """Run the background tasks until cancelled."""
        tables = self.tables
        async with asyncio.TaskGroup() as tasks:
            if tables.ingestion is not None and tables.replicator is not None:
                tasks.create_task(tables.ingestion.run(), name="analytics.upkeep")
                tasks.create_task(tables.replicator.run(), name="analytics.copying")
            tasks.create_task(self.slo_monitor.run(), name="analytics.goals")
            tasks.create_task(self.logs.run(), name="analytics.logs")
            while True:
                await until_beat(IDLE_S / 5)
                await tables.readers.stop_idle(asyncio.get_running_loop().time() - IDLE_S)

    async def close(self) -> None:
        """Stop the reader and ingester processes."""
        await self.tables.readers.close()
        if self.tables.ingestion is not None:
            await self.tables.ingestion.close()

    def figures(self) -> Mapping[str, Any]:
        """Return the current metric values. A node without tables has none."""
        tables, ingestion, coordinator = self.tables, self.tables.ingestion, self.tables.node.coordinator
        if ingestion is None or coordinator is None:
            return {}
        now = coordinator.cluster_clock.now()
        return {
            "bytes": ingestion.bytes,
            "taken_total": ingestion.ingested_total,
            "behind_s": now - ingestion.complete_until(now),
            "queries_total": tables.counts["queries_total"],
            "queries": tables.readers.busy,
            **self.slo_monitor.metric_values(),
        }
