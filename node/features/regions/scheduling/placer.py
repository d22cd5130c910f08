"""Applies regions to dispatch: each worker's latency, and the restrictions of region drains and drills.

This code is idle in a cluster with a single region and no region settings.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import replace

from node.coordinator.leader.scheduling.lanes import PLACER_LABEL
from node.coordinator.leader.scheduling.placement import PlacementContext, TaskPlacer
from node.coordinator.leader.scheduling.queue_demand import DispatchRate
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.effects import Effects, FinishedExecution, ReadyAttempt
from node.coordinator.state.executions.execution import AttemptKey
from node.features.regions.rows import RegionTables, members_in
from node.features.regions.scheduling.leases import lease_extensions
from node.features.regions.scheduling.region_latency import total_region_wait_us, with_region_wait
from node.features.regions.scheduling.selection import MultiRegionContext, region_of
from node.language.messages import SegmentResult
from node.language.policies.regions import REGION

NO_DRILL_LABEL: Final = (PLACER_LABEL, "a node that no drill keeps from writes")
"""A pseudo-label that every write has during a drill. It excludes the nodes on which the drill blocks writes."""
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


class RegionPlacer(TaskPlacer):
    """Keeps the scheduler's workers up to date with region latencies, drains and drills."""

    def __init__(self, context: PlacementContext) -> None:
        super().__init__()
        self._context = context
        self._replica = context.replica
        self._scheduler = context.scheduler
        self.latencies: RegionLatencies = _SingleRegion()
        self.follows_drill_of: Callable[[str], bool] | None = None
        self._selector: MultiRegionContext | None = None  # None while all workers are in the leader's region.
        self._synced: tuple[RegionTables, int] | None = None
        """The tables that were last applied to the workers, and their number of changes at that time."""
        self._dispatched: Counter[str] = Counter()  # By region, only while there is a selector.
        self._rates: dict[str, DispatchRate] = {}
        context.demand.on_sample = self._sample_rates
        self._refreshed_at = float("-inf")
        self._is_recheck_scheduled = False
        self._waited_s: dict[tuple[str, int, tuple[int, ...]], float] = {}
        """The extra cross-region wait to add to each step's next report."""

    def lead(self) -> None:
        self._sync_with_state()
        self._update_activity()

    def on_applied(self, fx: Effects) -> None:
        assert self._synced is not None, "`lead` comes first"
        regions, changes = self._synced
        if (
            regions.state is not self._replica.state
            or regions.drained.changes + regions.drills.changes != changes
        ):
            self._sync_with_state()
        if self.latencies.is_spread:
            self.observes_tasks = True
            self._record_child_waits(fx.finished)

    def _update_activity(self) -> None:
        self.observes_tasks = self.latencies.is_spread or self._selector is not None

    # ---- Drains and drills ---------------------------------------------------------------------------------

    @property
    def _regions(self) -> RegionTables:
        return RegionTables(self._replica.state, self.follows_drill_of)

    def _sync_with_state(self) -> None:
        """Apply the state's region drains and drill to all further dispatches."""
        regions = self._regions
        self._synced = regions, regions.drained.changes + regions.drills.changes
        for worker in self._scheduler.workers.values():
            self._apply_restrictions(worker)
        write_labels = () if regions.drill is None else (NO_DRILL_LABEL,)
        if write_labels != self.write_labels:
            self.write_labels = write_labels
            self._context.requeue_all()
        self._scheduler.needs_sized_pass = True
        self._context.dispatch()

    def _apply_restrictions(self, worker: Worker) -> None:
        regions, region = self._regions, region_of(worker)
        worker.is_drained = not regions.takes_tasks(region)
        worker.placer_labels = (NO_DRILL_LABEL,) if worker.is_drained or regions.takes_writes(region) else ()
        worker.capacity = 0 if worker.is_drained else worker.credits

    def blocks_writes(self) -> bool:
        return self._regions.blocks_writes

    def no_writes_in_flight(self) -> bool:
        return self._regions.no_writes_in_flight

    def lease_extensions(self, now: float) -> tuple[frozenset[str], float]:
        return lease_extensions(self._replica.state.membership, now)

    def members_without_writes(self) -> list[str]:
        """Return the members of a region that is silent for a drill.

        They certainly run no writes, because the region went silent only after all of its results were committed.
        """
        state = self._replica.state
        drill = self._regions.drill
        if drill is None or drill.silent_at is None:
            return []
        return [member.id for member in members_in(state.membership.members.values(), drill.region)]

    def waiting_for(self, region: str) -> int:
        """Return the number of waiting attempts that can run only in this region."""
        lanes = self._scheduler.inspector.waiting_reasons()
        return sum(lane.waiting for lane in lanes if lane.labels.get(REGION) == region)

    # ---- Latencies -----------------------------------------------------------------------------------------

    def on_worker_attached(self, worker: Worker) -> None:
        """Set a new worker's restrictions and latency, before it gets any task."""
        self._apply_restrictions(worker)
        if region_of(worker) != self.latencies.region:
            self._measure()

    def before_dispatch(self, at: float) -> None:
        """Update the workers' latencies if they are stale."""
        if at - self._refreshed_at >= _REFRESH_S:
            self._refreshed_at = at
            self._measure()

    def _measure(self) -> None:
        scheduler = self._scheduler
        far = [worker for worker in scheduler.workers.values() if region_of(worker) != self.latencies.region]
        for worker in far:
            way_s = self.latencies.to_region(region_of(worker))
            worker.way_s = (worker.way_s or UNMEASURED_S) if way_s is None else max(way_s, _NEAREST_S)
            if worker.window is not None and way_s is not None:
                worker.window.way_s = way_s
        if not far:
            self._selector = None
        elif self._selector is None:
            self._selector = MultiRegionContext(scheduler.workers, scheduler, self._context.prefetch_s)
        scheduler.selector = self._selector
        self._update_activity()

    def after_dispatch(
        self, batches: list[tuple[Worker, list[ReadyAttempt]]], grants: list[AttemptKey]
    ) -> None:
        """Count the tasks, and schedule another pass if this one held attempts back."""
        if self.latencies.is_spread:
            for key in grants:  # These writes wait for one extra commit.
                self._add_wait(key[:3], self.latencies.way_s())
        if self._selector is None:
            return
        for worker, batch in batches:
            self._dispatched[region_of(worker)] += len(batch)
        if self._selector.has_held_back and not self._is_recheck_scheduled:
            self._is_recheck_scheduled = True
            self._context.leadership.later(_HOLD_RECHECK_S, self._recheck)
        self._selector.has_held_back = False

    def _recheck(self) -> None:
        self._is_recheck_scheduled = False
        self._context.dispatch()

    def clear(self) -> None:
        """Reset the pending waits and the rates after a leadership change."""
        self._is_recheck_scheduled = False
        self._synced = None  # It would keep a state alive that a snapshot replaces.
        self._waited_s.clear()
        self._dispatched.clear()
        self._rates.clear()

    # ---- Dispatch rates ------------------------------------------------------------------------------------

    def _sample_rates(self, span_s: float) -> None:
        for region, total in self._dispatched.items():
            self._rates.setdefault(region, DispatchRate(0)).sample(total, span_s)

    def per_s_by_region(self) -> dict[str, float]:
        """Return the dispatch rate of each region."""
        if self._selector is None:
            return {self.latencies.region: self._context.demand.total_per_s()}
        return {region: rate.per_s for region, rate in self._rates.items()}

    # ---- Time lost between regions -------------------------------------------------------------------------

    def _record_child_waits(self, executions: list[FinishedExecution]) -> None:
        """Add each ended child's cross-region wait to the step that waits for it."""
        for each in executions:
            parent = each.execution.parent
            if parent is not None and parent.id in self._replica.state.executions:
                waited_s = (total_region_wait_us(each.execution, each.definition.plan) or 0) / 1e6
                self._add_wait((parent.id, parent.segment, parent.path), waited_s)

    def _add_wait(self, step: tuple[str, int, tuple[int, ...]], seconds: float) -> None:
        if seconds:
            self._waited_s[step] = self._waited_s.get(step, 0.0) + seconds
            if len(self._waited_s) > _PENDING_WAITS_MAX:
                del self._waited_s[next(iter(self._waited_s))]

    def metered(
        self, result: SegmentResult, ready: ReadyAttempt, worker: Worker, idle_s: float
    ) -> SegmentResult:
        """Return the result with the attempt's cross-region wait added (see region_latency.py).

        The wait consists of the commit that made the attempt ready and the round trip to its worker. Their sum is
        capped at `idle_s`, the time for which the attempt was ready but not running.
        """
        if not self.latencies.is_spread:
            return result
        noted_s = self._waited_s.pop((ready.execution.id, ready.attempt.segment, ready.scope.path), 0.0)
        if result.usage is None:
            return result
        way_s = self.latencies.way_s() + (self.latencies.to_region(region_of(worker)) or 0.0)
        waited = round((min(way_s, max(idle_s, 0.0)) + noted_s) * 1e6)
        return replace(result, usage=with_region_wait(result.usage, waited)) if waited else result


def region_placer(placer: TaskPlacer) -> RegionPlacer:
    """Return a leader's `placement` with the type that it has whenever this feature is present."""
    assert isinstance(placer, RegionPlacer)
    return placer
