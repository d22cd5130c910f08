"""To come."""

from __future__ import annotations

from typing import Any

from node.features.analytics.tables_of_cluster import TablesOfCluster


class StepAnswers:
    """Made by `Analytics`, on every node."""

    def __init__(self, tables: TablesOfCluster) -> None:
        self._tables = tables

    async def run(self) -> None:
        """Until cancelled; or it has nothing to do on this node."""

    def figures(self) -> dict[str, Any]:
        """For the metrics."""
        return {}
