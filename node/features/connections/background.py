"""Connections on a node: it opens them for hosts and `http` steps, tests them, and knows their last errors."""

from __future__ import annotations

from typing import Final, Self

from node.cluster.asking import Asker
from node.cluster.background import Around, Part
from node.features.connections.opening import Opening
from node.features.connections.requests import Lending
from node.features.connections.troubles import Troubles
from node.features.connections.trying import Trying


class Connecting(Part):
    """One for each node."""

    def __init__(self, node: Around) -> None:
        asker = Asker(node.calls, node.watch)
        self.troubles: Final = Troubles(node, asker)
        opening = Opening(node, self.troubles)
        self.trying: Final = Trying(node, asker, opening, self.troubles)
        lending = Lending(node.door, opening, self.troubles)
        node.door.serve("client", lending.client)
        node.door.serve("fared", lending.fared)
        node.hosts.use_connections(opening)

    @classmethod
    def of(cls, node: Around) -> Self:
        return cls(node)

    async def run(self) -> None:
        await self.troubles.run()
