"""Regions as the leader hands out tasks: how far each worker is, and what a drain and a drill hold back.

Part of the leader, in a file of its own. While there is one region and nothing is decided of it, nothing here runs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from msgspec.structs import replace

from node.coordinator.leader.scheduling.region_selection import MultiRegionContext
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.cluster.regions import RegionTables, members_in
from node.coordinator.state.effects import FinishedExecution, ReadyAttempt
from node.coordinator.state.executions.region_latency import total_region_wait_us, with_region_wait
from node.coordinator.state.feature_levels import REGIONS_LEVEL
from node.coordinator.state.state import AttemptKey
from node.language.messages import SegmentResult
from node.language.policies.regions import REGION

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

UNMEASURED_S: Final = 0.1
"""How far a region is taken to be, for the choice of a worker, until a round trip is known."""
_NEAREST_S: Final = 0.0001
"""No other region is as near as the leader's own."""
_REFRESH_S: Final = 1.0
_HOLD_RECHECK_S: Final = 0.02
"""Between two looks at what is held back for a near worker, unless that reports."""
_PENDING_WAITS_MAX: Final = 100_000
"""Attempts of which a wait is noted until they report; above it the oldest is told without."""


class RegionLatencies(Protocol):
    """`node.cluster.distances.Distances`: round trips from this node, in seconds."""

    region: str
    is_spread: bool

    def to_region(self, region: str) -> float | None:
        """None: not measured."""
        ...

    def way_s(self) -> float:
        """Of a commit."""
        ...


class _SingleRegion:
    """Of a coordinator without a cluster."""

    region = ""
    is_spread = False

    def to_region(self, region: str) -> float | None:
        return None

    def way_s(self) -> float:
        return 0.0


class RegionPlacement:
    """Of one leader."""

    def __init__(self, leader: Leader, prefetch_s: float) -> None:
        self._leader = leader
        self._scheduler = leader.scheduler
        self._prefetch_s = prefetch_s
        self.latencies: RegionLatencies = _SingleRegion()
        self.regions = RegionTables()
        self.revision = 0
        """Of `followed`, when the workers were last told."""
        self.has_drill = False
        """Writes ask for a node that it does not keep from them."""
        self._refreshed_at = float("-inf")
        self._is_recheck_scheduled = False
        self._waited_s: dict[tuple[str, int, tuple[int, ...]], float] = {}
        """By step: what its next report is to tell beside its own way."""

    # ---- drains and drills ------------------------------------------------------------------------------------

    def sync_with_state(self) -> None:
        """Nothing is handed out against the state's rows of regions from here on."""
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
        """Members that certainly have none: their region fell silent for a drill once all its ends were committed."""
        state = self._leader.state
        drill = state.regions.drill
        if drill is None or drill.silent_at is None:
            return []
        return [member.id for member in members_in(state.membership.members.values(), drill.region)]

    def waiting_for(self, region: str) -> int:
        """Attempts that wait for a worker and may run nowhere else."""
        lanes = self._scheduler.waiting_reasons()
        return sum(lane.waiting for lane in lanes if lane.labels.get(REGION) == region)

    # ---- distances --------------------------------------------------------------------------------------------

    def on_worker_attached(self, worker: Worker) -> None:
        """Before it is given anything."""
        self._apply_restrictions(worker)
        if worker.region != self.latencies.region:
            self._measure()

    def refresh(self, at: float) -> None:
        """Before tasks are handed out, while there are several regions."""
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
        """After a look at what waits."""
        if spread.has_held_back and not self._is_recheck_scheduled:
            self._is_recheck_scheduled = True
            self._leader.later(_HOLD_RECHECK_S, self._recheck)
        spread.has_held_back = False

    def _recheck(self) -> None:
        self._is_recheck_scheduled = False
        self._leader.dispatcher.schedule()

    def clear(self) -> None:
        """Another leader, another picture."""
        self._is_recheck_scheduled = False
        self._waited_s.clear()

    # ---- what distance has cost (state/waited.py) -------------------------------------------------------------

    def record_grant_wait(self, keys: list[AttemptKey]) -> None:
        """These writes wait for one commit more."""
        for key in keys:
            self._add_wait(key[:3], self.latencies.way_s())

    def record_child_waits(self, executions: list[FinishedExecution]) -> None:
        """What a child has waited, the step that waits for it has too."""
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
        """The result, which tells what its attempt has waited for other regions: the commit that made it ready, and
        the way to its worker and back; together no more than `idle_s`, for which it was ready and did not run."""
        noted_s = self._waited_s.pop((ready.execution.id, ready.attempt.segment, ready.scope.path), 0.0)
        if result.usage is None or self._leader.cluster_level < REGIONS_LEVEL:
            return result
        way_s = self.latencies.way_s() + (self.latencies.to_region(worker.region) or 0.0)
        waited = round((min(way_s, max(idle_s, 0.0)) + noted_s) * 1e6)
        return replace(result, usage=with_region_wait(result.usage, waited)) if waited else result
