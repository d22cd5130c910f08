"""Applies regions to dispatch: each worker's latency, and the restrictions of region drains and drills.

This code is idle in a cluster with a single region and no region settings.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from msgspec.structs import replace

from node.coordinator.leader.scheduling.region_selection import MultiRegionContext
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.cluster.regions import RegionTables, members_in
from node.coordinator.state.effects import FinishedExecution, ReadyAttempt
from node.coordinator.state.executions.region_latency import total_region_wait_us, with_region_wait
from node.coordinator.state.state import AttemptKey
from node.feature_levels import REGIONS_LEVEL
from node.language.messages import SegmentResult
from node.language.policies.regions import REGION

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

UNMEASURED_S: Final = 0.1
"""The round-trip time that worker selection assumes for a region until it is measured."""
_NEAREST_S: Final = 0.0001
"""The smallest latency of another region, so that the leader's own region is always the nearest."""
_REFRESH_S: Final = 1.0
_HOLD_RECHECK_S: Final = 0.02
"""The interval for retrying attempts that are held back for a nearby worker, unless it reports sooner."""
_PENDING_WAITS_MAX: Final = 100_000
"""Maximum number of waits that are stored until their attempts report. Above it, the oldest is dropped."""


class RegionLatencies(Protocol):
    """Round-trip times from this node, in seconds. Implemented by `node.features.regions.latency.LatencyTracker`."""

    region: str
    is_spread: bool

    def to_region(self, region: str) -> float | None:
        """Return the round-trip time to the region, or None if it has not been measured."""
        ...

    def way_s(self) -> float:
        """Return the cross-region round-trip time that a commit needs."""
        ...


class _SingleRegion:
    """The latencies of a coordinator without a cluster."""

    region = ""
    is_spread = False

    def to_region(self, region: str) -> float | None:
        return None

    def way_s(self) -> float:
        return 0.0


class RegionPlacement:
    """Keeps the scheduler's workers up to date with region latencies, drains and drills."""

    def __init__(self, leader: Leader, prefetch_s: float) -> None:
        self._leader = leader
        self._scheduler = leader.scheduler
        self._prefetch_s = prefetch_s
        self.latencies: RegionLatencies = _SingleRegion()
        self.regions = RegionTables()
        self.revision = 0
        """The revision of `regions` that was last applied to the workers."""
        self.has_drill = False
        """Whether a drill is running. Writes then require a node that the drill does not block."""
        self._refreshed_at = float("-inf")
        self._is_recheck_scheduled = False
        self._waited_s: dict[tuple[str, int, tuple[int, ...]], float] = {}
        """The extra cross-region wait to add to each step's next report."""

    # ---- Drains and drills ---------------------------------------------------------------------------------

    def sync_with_state(self) -> None:
        """Apply the state's region drains and drill to all further dispatches."""
        regions = self.regions = self._leader.state.regions
        self.revision = regions.revision
        for worker in self._scheduler.workers.values():
            self._apply_restrictions(worker)
        if self.has_drill != (regions.drill is not None):
            self.has_drill = not self.has_drill
            self._leader.dispatcher.requeue_all()
        self._scheduler.needs_sized_pass = True
        self._leader.dispatcher.schedule()

    def _apply_restrictions(self, worker: Worker) -> None:
        worker.is_drained = not self.regions.takes_tasks(worker.region)
        worker.is_drilled = not worker.is_drained and not self.regions.takes_writes(worker.region)
        worker.capacity = 0 if worker.is_drained else worker.credits

    def members_without_writes(self) -> list[str]:
        """Return the members of a region that is silent for a drill.

        They certainly run no writes, because the region went silent only after all of its results were committed.
        """
        state = self._leader.state
        drill = state.regions.drill
        if drill is None or drill.silent_at is None:
            return []
        return [member.id for member in members_in(state.membership.members.values(), drill.region)]

    def waiting_for(self, region: str) -> int:
        """Return the number of waiting attempts that can run only in this region."""
        lanes = self._scheduler.waiting_reasons()
        return sum(lane.waiting for lane in lanes if lane.labels.get(REGION) == region)

    # ---- Latencies -----------------------------------------------------------------------------------------

    def on_worker_attached(self, worker: Worker) -> None:
        """Set a new worker's restrictions and latency, before it gets any task."""
        self._apply_restrictions(worker)
        if worker.region != self.latencies.region:
            self._measure()

    def refresh(self, at: float) -> None:
        """Update the workers' latencies if they are stale. Called before each dispatch in a multi-region cluster."""
        if at - self._refreshed_at >= _REFRESH_S:
            self._refreshed_at = at
            self._measure()

    def _measure(self) -> None:
        scheduler = self._scheduler
        far = [worker for worker in scheduler.workers.values() if worker.region != self.latencies.region]
        for worker in far:
            way_s = self.latencies.to_region(worker.region)
            worker.way_s = (worker.way_s or UNMEASURED_S) if way_s is None else max(way_s, _NEAREST_S)
            if worker.window is not None and way_s is not None:
                worker.window.way_s = way_s
        if not far:
            scheduler.multi_region = None
        elif scheduler.multi_region is None:
            scheduler.multi_region = MultiRegionContext(scheduler.workers, scheduler, self._prefetch_s)

    def after_dispatch(self, spread: MultiRegionContext) -> None:
        """Schedule another dispatch pass if this one held attempts back."""
        if spread.has_held_back and not self._is_recheck_scheduled:
            self._is_recheck_scheduled = True
            self._leader.leadership.later(_HOLD_RECHECK_S, self._recheck)
        spread.has_held_back = False

    def _recheck(self) -> None:
        self._is_recheck_scheduled = False
        self._leader.dispatcher.schedule()

    def clear(self) -> None:
        """Reset the pending waits after a leadership change."""
        self._is_recheck_scheduled = False
        self._waited_s.clear()

    # ---- Time lost between regions -------------------------------------------------------------------------

    def record_grant_wait(self, keys: list[AttemptKey]) -> None:
        """Record that these writes wait for one extra commit."""
        for key in keys:
            self._add_wait(key[:3], self.latencies.way_s())

    def record_child_waits(self, executions: list[FinishedExecution]) -> None:
        """Add each ended child's cross-region wait to the step that waits for it."""
        for each in executions:
            parent = each.execution.parent
            if parent is not None and parent.id in self._leader.state.executions:
                waited_s = (total_region_wait_us(each.execution, each.definition.plan) or 0) / 1e6
                self._add_wait((parent.id, parent.segment, parent.path), waited_s)

    def _add_wait(self, step: tuple[str, int, tuple[int, ...]], seconds: float) -> None:
        if seconds:
            self._waited_s[step] = self._waited_s.get(step, 0.0) + seconds
            if len(self._waited_s) > _PENDING_WAITS_MAX:
                del self._waited_s[next(iter(self._waited_s))]

    def with_region_latency(
        self, result: SegmentResult, ready: ReadyAttempt, worker: Worker, idle_s: float
    ) -> SegmentResult:
        """Return the result with the attempt's cross-region wait added (see
        node/coordinator/state/executions/region_latency.py).

        The wait consists of the commit that made the attempt ready and the round trip to its worker. Their sum is
        capped at `idle_s`, the time for which the attempt was ready but not running.
        """
        noted_s = self._waited_s.pop((ready.execution.id, ready.attempt.segment, ready.scope.path), 0.0)
        if result.usage is None or self._leader.cluster_level < REGIONS_LEVEL:
            return result
        way_s = self.latencies.way_s() + (self.latencies.to_region(worker.region) or 0.0)
        waited = round((min(way_s, max(idle_s, 0.0)) + noted_s) * 1e6)
        return replace(result, usage=with_region_wait(result.usage, waited)) if waited else result
