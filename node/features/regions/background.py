"""What every node does about regions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self

from node.cluster.background import Around, Part
from node.features.regions.drills.leading import Conductor
from node.features.regions.drills.silent import Listener
from node.features.regions.overview.sight import Sight


class Drilling(Part):
    """Of one node."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node)

    def __init__(self, node: Around) -> None:
        self.sight = Sight(node)
        self._silence = node.silence
        self._listener = Listener(node.silence, node.site.region, lambda: node.watch.term)
        self._conductor = None if node.coordinator is None else Conductor(node, node.coordinator)

    async def run(self) -> None:
        """See Part."""
        self._silence.serve(self._listener.hear)
        await (super().run() if self._conductor is None else self._conductor.run())

    async def close(self) -> None:
        """See Part."""
        self._listener.close()

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        return self.sight.figures()
