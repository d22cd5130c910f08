"""Catalogues on one node. The leader looks for new states of those that have an address."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final, Self

from node.cluster.background import BackgroundService, NodeContext
from node.errors import ThaiyyalError
from node.features.templates.queries import CatalogueListing
from node.features.templates.state import CATALOGUES

if TYPE_CHECKING:
    from node.features.templates.catalogue_sync import CatalogueSyncer
    from node.features.templates.instantiation.job_runner import TemplateJobRunner
    from node.features.templates.storage import CatalogueManifestCache

POLL_INTERVAL_S: Final = 30.0


class TemplateService(BackgroundService):
    """Until somebody asks for a template, it has imported nothing and holds nothing."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """See Part."""
        return cls(node)

    def __init__(self, node: NodeContext) -> None:
        self.node = node

    @cached_property
    def manifests(self) -> CatalogueManifestCache:
        """What the gallery reads."""
        from node.features.templates.storage import CatalogueManifestCache

        return CatalogueManifestCache(self.node.payloads)

    @cached_property
    def syncer(self) -> CatalogueSyncer:
        """What fetches."""
        from node.features.templates.catalogue_sync import CatalogueSyncer

        return CatalogueSyncer(self.node)

    @cached_property
    def filling(self) -> TemplateJobRunner:
        """What fills in and merges templates."""
        from node.features.templates.instantiation.job_runner import TemplateJobRunner

        return TemplateJobRunner()

    async def close(self) -> None:
        """See Part."""
        if "filling" in vars(self):
            await self.filling.close()

    async def run(self) -> None:
        """See Part."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            if "filling" in vars(self):
                await self.filling.stop_if_idle()
            with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                while due := self._next_due():
                    await self.syncer.poll(due)

    def _next_due(self) -> CatalogueListing | None:
        leader = self.node.coordinator
        if leader is None or not leader.is_leading:
            return None
        rows = [CatalogueListing(*key, row) for key, row in CATALOGUES.of(leader.state).items()]
        due = due_for_refresh(rows, leader.cluster_clock.now())
        return next((each for each in due if not self.syncer.is_busy_for(each.owner)), None)


def due_for_refresh(rows: Sequence[CatalogueListing], now: float) -> list[CatalogueListing]:
    """Those whose time has come. Owners take turns, however many slow ones each has; of one, the longest wait first."""
    fetched = sorted(
        (each for each in rows if each.row.source.kind != "folder"), key=lambda each: each.row.checked_at
    )
    served_at = {each.owner: each.row.checked_at for each in fetched}
    due = [each for each in fetched if each.row.checked_at + each.row.source.every_s <= now]
    return sorted(due, key=lambda each: served_at[each.owner])
