"""What every node does about regions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self

from node.cluster.background import BackgroundService, NodeContext
from node.features.regions.drills.controller import DrillController
from node.features.regions.drills.participant import DrillParticipant
from node.features.regions.overview.collector import RegionCollector


class RegionService(BackgroundService):
    """Of one node."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """See Part."""
        return cls(node)

    def __init__(self, node: NodeContext) -> None:
        self.collector = RegionCollector(node)
        self._silence = node.simulated_partition
        self._participant = DrillParticipant(
            node.simulated_partition, node.site.region, lambda: node.watch.term
        )
        self._controller = None if node.coordinator is None else DrillController(node, node.coordinator)

    async def run(self) -> None:
        """See Part."""
        self._silence.serve(self._participant.handle_message)
        await (super().run() if self._controller is None else self._controller.run())

    async def close(self) -> None:
        """See Part."""
        self._participant.close()

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        return self.collector.figures()
