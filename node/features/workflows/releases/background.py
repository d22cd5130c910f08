"""Runs the canary analysis of each release on the leader, once a second.

Decisions depend only on the state, so a new leader makes the same ones.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from itertools import islice, takewhile
from typing import Final, Self

from node.authorization.caller import NODE_SUBJECT, Caller
from node.authorization.tenants import name_of
from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.state.executions.active_time import active_s
from node.coordinator.state.resources.releases import CanaryRelease
from node.errors import ThaiyyalError
from node.features.workflows.releases import canary_analysis
from node.features.workflows.releases.state import (
    ApplyCanaryVerdict,
    CountSlow,
    DropReleaseCounts,
    SetSlowThreshold,
)
from node.features.workflows.releases.table import COUNTS
from node.features.workflows.releases.verdict_proposal import verdict_to_propose
from node.system.beat import until_beat

log: Final = logging.getLogger(__name__)

_ROWS_PER_COMMAND: Final = 1000  # A few milliseconds of `apply`.
_RELEASES_AT_ONCE: Final = 20  # Their commands share log entries.
SCANNED_PER_S: Final = 5000
"""The rate at which the long-waiting executions of one release are checked for slowness, on average."""

ScanTimes = dict[tuple[str, int], float]
"""The cluster time before which a release is not scanned again, by workflow and release number."""


class CanaryAnalysisService(BackgroundService):
    """Checks the running releases while this node is the leader."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        return cls(node.coordinator)

    def __init__(self, coordinator: Coordinator | None) -> None:
        self._coordinator = coordinator

    async def run(self) -> None:
        """Check the releases once a second until cancelled."""
        next_scans: ScanTimes = {}
        while self._coordinator is not None:
            await self._coordinator.wait_leading()
            await until_beat()
            await check_releases(self._coordinator, next_scans)
        await super().run()


async def check_releases(leader: Coordinator, next_scans: ScanTimes | None = None) -> None:
    """Check all running releases. If a proposal fails, the next check or the next leader repeats it."""
    next_scans = {} if next_scans is None else next_scans
    keys = sorted(key for key in leader.state.workflows.releasing if leader.serves(name_of(key)[0]))
    for first in range(0, len(keys), _RELEASES_AT_ONCE):
        await asyncio.gather(
            *[_check_release(leader, key, next_scans) for key in keys[first : first + _RELEASES_AT_ONCE]]
        )
    running = {
        (key, release.number)
        for key in leader.state.workflows.releasing
        if (release := _running(leader, key))
    }
    for ended in next_scans.keys() - running:
        del next_scans[ended]
    obsolete = (
        key for key in COUNTS.of(leader.state) if key[:2] not in running and leader.serves(name_of(key[0])[0])
    )
    if batch := list(islice(obsolete, _ROWS_PER_COMMAND)):
        with suppress(ThaiyyalError):
            await leader.commands.propose(
                DropReleaseCounts(batch), size=sum(len(key[0]) + 16 for key in batch)
            )


async def _check_release(leader: Coordinator, key: str, next_scans: ScanTimes) -> None:
    if (release := _running(leader, key)) is None:
        return
    now = leader.cluster_clock.now()
    is_scan_due = now >= next_scans.get((key, release.number), 0.0)
    with suppress(ThaiyyalError):
        if is_scan_due:
            waiting = await _count_slow(leader, key, release)
            next_scans[key, release.number] = now + waiting // SCANNED_PER_S
        if (release := _running(leader, key)) is not None:
            await _propose_verdict(leader, key, release, may_advance=is_scan_due)


async def _count_slow(leader: Coordinator, key: str, release: CanaryRelease) -> int:
    """Count the slow executions. Return how many executions and children the next scan has to check again.

    Both versions are scanned completely, because the one with more executions would otherwise look better.
    """
    slow_s = canary_analysis.slow_after_s(
        release.earlier, canary_analysis.release_tallies(leader.state, key, release)[0]
    )
    if slow_s != release.slow_s:
        await leader.commands.propose(SetSlowThreshold(key, release.number, slow_s))
    state, now, ids, waiting = leader.state, leader.cluster_clock.now(), [], 0
    for version in (release.old, release.new) if slow_s else ():
        running = canary_analysis.pending_executions(state, key, release, version).values()
        async for x in scan_in_chunks(takewhile(lambda x: x.created_at < now - slow_s, running)):
            if (active_s(state, x, now) or 0.0) > slow_s:
                ids.append(x.id)
            else:
                waiting += 1 + (x.stopwatch.children if x.stopwatch is not None else 0)
    for first in range(0, len(ids), _ROWS_PER_COMMAND):
        batch = ids[first : first + _ROWS_PER_COMMAND]
        await leader.commands.propose(CountSlow(batch), size=sum(map(len, batch)))
    return waiting


async def _propose_verdict(
    leader: Coordinator, key: str, release: CanaryRelease, *, may_advance: bool
) -> None:
    """Propose the verdict. A release advances only right after a scan, so that it cannot outrun slow executions."""
    action, why = verdict_to_propose(leader.state, key, release, leader.cluster_clock.now())
    if not action or (action in (canary_analysis.GROW, canary_analysis.COMPLETE) and not may_advance):
        return
    tenant, id = name_of(key)
    await leader.commands.propose(
        ApplyCanaryVerdict(key, release.number, release.new, action),
        caller=Caller(NODE_SUBJECT, tenant, "", ""),
    )
    log.log(
        logging.INFO if action in (canary_analysis.GROW, canary_analysis.COMPLETE) else logging.WARNING,
        "canary analysis reached a verdict",
        extra={
            "event": f"releases.{action}",
            "tenant": tenant,
            "workflow": f"{id}@{release.new}",
            "why": why,
        },
    )


def _running(leader: Coordinator, key: str) -> CanaryRelease | None:
    workflow = leader.state.workflows.get(key)
    return workflow.running if workflow is not None else None
