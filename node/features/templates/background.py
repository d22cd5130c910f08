"""The template service of a node. On the leader, it polls remote catalogues for new editions."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final

from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.state.audit.audit_records import CLUSTER
from node.errors import ThaiyyalError
from node.features.templates.queries import CatalogueListing
from node.features.templates.state import CATALOGUES

if TYPE_CHECKING:
    from node.features.templates.catalogue_sync import CatalogueSyncer
    from node.features.templates.instantiation.job_runner import TemplateJobRunner
    from node.features.templates.storage import CatalogueManifestCache

POLL_INTERVAL_S: Final = 30.0


class TemplateService(BackgroundService):
    """Owns the node's template components, each of which is imported and created on first use."""

    def __init__(self, node: NodeContext) -> None:
        self.node = node

    @cached_property
    def manifests(self) -> CatalogueManifestCache:
        """The cache of catalogue manifests that the gallery reads."""
        from node.features.templates.storage import CatalogueManifestCache

        return CatalogueManifestCache(self.node.payloads)

    @cached_property
    def syncer(self) -> CatalogueSyncer:
        """The component that fetches and stores catalogues."""
        from node.features.templates.catalogue_sync import CatalogueSyncer

        return CatalogueSyncer(self.node)

    @cached_property
    def filling(self) -> TemplateJobRunner:
        """The client of the subprocess that fills in and merges templates."""
        from node.features.templates.instantiation.job_runner import TemplateJobRunner

        return TemplateJobRunner()

    async def close(self) -> None:
        """Stop the subprocess, if it was started."""
        if "filling" in vars(self):
            await self.filling.close()

    async def run(self) -> None:
        """Periodically stop an idle subprocess and poll the catalogues that are due."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            if "filling" in vars(self):
                await self.filling.stop_if_idle()
            with suppress(ThaiyyalError):  # the next poll or the next leader retries
                while due := self._next_due():
                    await self.syncer.poll(due)

    def _next_due(self) -> CatalogueListing | None:
        leader = self.node.coordinator
        if leader is None or not leader.is_leading:
            return None
        rows = [
            CatalogueListing(*key, row)
            for key, row in CATALOGUES.of(leader.state).items()
            if leader.serves(key[0]) and (key[0] != CLUSTER or not self.node.partition.number)
        ]
        due = due_for_refresh(rows, leader.cluster_clock.now())
        return next((each for each in due if not self.syncer.is_busy_for(each.owner)), None)


def due_for_refresh(rows: Sequence[CatalogueListing], now: float) -> list[CatalogueListing]:
    """Return the catalogues that are due for polling, in a fair order.

    Owners take turns, no matter how many slow catalogues each has. For one owner, the catalogue that has waited longest
    comes first.
    """
    fetched = sorted(
        (each for each in rows if each.row.source.kind != "folder"), key=lambda each: each.row.checked_at
    )
    served_at = {each.owner: each.row.checked_at for each in fetched}
    due = [each for each in fetched if each.row.checked_at + each.row.source.every_s <= now]
    return sorted(due, key=lambda each: served_at[each.owner])
