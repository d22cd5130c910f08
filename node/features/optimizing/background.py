"""What the leader does by itself: it has the rules look, sees suggestions through, and fetches usual times."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Self

from node.api.tables import HasTables
from node.cluster.background import Around, Part
from node.errors import Unavailable
from node.features.optimizing.expecting.part import Expecting
from node.features.optimizing.office import Office
from node.features.optimizing.room import has_processor
from node.features.optimizing.rows import OF_TRYING
from node.features.optimizing.rules import KINDS
from node.features.optimizing.state import BOOKS


class Optimizing(Part):
    """Of one node."""

    is_for_leading = True

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part. Features are made in the order of their names: analytics is there, if the node has it."""
        office = None
        if node.coordinator is not None:
            with suppress(Unavailable):  # whoever asks for the office is told what is missing
                office = Office(node.coordinator, node.part(HasTables), has_processor)
        return cls(office, Expecting.of(node))

    def __init__(self, office: Office | None, expecting: Expecting) -> None:
        self.office = office
        self._expecting = expecting

    async def run(self) -> None:
        """See Part."""
        async with asyncio.TaskGroup() as parts:
            if self.office is not None:
                parts.create_task(self.office.run(), name="optimizing.office")
            await self._expecting.run()

    async def close(self) -> None:
        """See Part."""
        if self.office is not None:
            await self.office.close()

    def figures(self) -> Mapping[str, Any]:
        """See Part. Each counter is there from 0 on, or `increase()` would miss its first step."""
        if self.office is None:
            return {}
        counts, books = self.office.counts, BOOKS.of(self.office.leader.state)
        return {
            **self._expecting.figures(),
            "looks_total": counts["looks_total"],
            "put_off_total": counts["put_off_total"],
            "faults_total": {kind: counts[f"fault.{kind}"] for kind in KINDS},
            "outcomes_total": {outcome: counts[f"outcome.{outcome}"] for outcome in OF_TRYING},
            "trying": len(books.trying),
        }
