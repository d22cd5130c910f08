"""What every node does about regions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self

from node.cluster.background import Around, Part
from node.features.regions.overview.sight import Sight


class Drilling(Part):
    """Of one node."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node)

    def __init__(self, node: Around) -> None:
        self.sight = Sight(node)

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        return self.sight.figures()
