"""Catalogues on one node. The leader looks for new states of those that have an address."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final, Self

from node.cluster.background import Around, Part
from node.errors import ThaiyyalError
from node.features.templates.questions import Listed
from node.features.templates.state import CATALOGUES

if TYPE_CHECKING:
    from node.features.templates.renewing import Renewing
    from node.features.templates.stored import Heads
    from node.features.templates.using.filling import Filling

LOOK_S: Final = 30.0


class Keeping(Part):
    """Until somebody asks for a template, it has imported nothing and holds nothing."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node)

    def __init__(self, node: Around) -> None:
        self.node = node

    @cached_property
    def heads(self) -> Heads:
        """What the gallery reads."""
        from node.features.templates.stored import Heads

        return Heads(self.node.payloads)

    @cached_property
    def renewing(self) -> Renewing:
        """What fetches."""
        from node.features.templates.renewing import Renewing

        return Renewing(self.node)

    @cached_property
    def filling(self) -> Filling:
        """What fills in and merges templates."""
        from node.features.templates.using.filling import Filling

        return Filling()

    async def close(self) -> None:
        """See Part."""
        if "filling" in vars(self):
            await self.filling.close()

    async def run(self) -> None:
        """See Part."""
        while True:
            await asyncio.sleep(LOOK_S)
            if "filling" in vars(self):
                await self.filling.rest()
            with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                while due := self._due():
                    await self.renewing.look_at(due)

    def _due(self) -> Listed | None:
        leader = self.node.coordinator
        if leader is None or not leader.is_leading:
            return None
        rows = [Listed(*key, row) for key, row in CATALOGUES.of(leader.state).items()]
        due = in_turn(rows, leader.cluster_clock.now())
        return next((each for each in due if not self.renewing.is_busy_for(each.owner)), None)


def in_turn(rows: Sequence[Listed], now: float) -> list[Listed]:
    """Those whose time has come. Owners take turns, however many slow ones each has; of one, the longest wait first."""
    fetched = sorted(
        (each for each in rows if each.row.source.kind != "folder"), key=lambda each: each.row.checked_at
    )
    served_at = {each.owner: each.row.checked_at for each in fetched}
    due = [each for each in fetched if each.row.checked_at + each.row.source.every_s <= now]
    return sorted(due, key=lambda each: served_at[each.owner])
