"""The background service for regions, which runs on every node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self

from node.cluster.background import BackgroundService, NodeContext
from node.features.regions.drills.controller import DrillController
from node.features.regions.drills.participant import DrillParticipant
from node.features.regions.overview.collector import RegionCollector


class RegionService(BackgroundService):
    """Takes part in drills, runs them while this node is the leader, and collects the region overview."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        return cls(node)

    def __init__(self, node: NodeContext) -> None:
        self.collector = RegionCollector(node)
        self._silence = node.simulated_partition
        self._participant = DrillParticipant(
            node.simulated_partition, node.site.region, lambda: node.watch.term
        )
        self._controller = None if node.coordinator is None else DrillController(node, node.coordinator)

    async def run(self) -> None:
        """Handle drill messages, and run the drill controller if the node has one, until cancelled."""
        self._silence.serve(self._participant.handle_message)
        await (super().run() if self._controller is None else self._controller.run())

    async def close(self) -> None:
        """Cancel the drill timer."""
        self._participant.close()

    def figures(self) -> Mapping[str, Any]:
        """Return the metric values."""
        return self.collector.figures()
