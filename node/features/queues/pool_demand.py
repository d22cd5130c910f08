"""Groups all work by its node requirements, so that `cluster autoscale --pool` can choose which kinds of node to run.

The summary is computed on request. Its cost grows with the number of lanes and running attempts, but not with the
backlog.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec import Struct

from node.coordinator.leader.scheduling.lanes import NON_PREEMPTIBLE_LABEL, SANDBOX_LABEL, Labels, node_labels
from node.coordinator.leader.scheduling.queue_demand import BACKLOG_CLEAR_S, runners_for_backlog, slots_busy
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.scopes import size_of
from node.language.messages import ResourceSize

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

needs_max: Final = 1000
"""Maximum number of groups in one response. Those with the most attempts are included."""


class WorkGroup(Struct, frozen=True, kw_only=True, array_like=True):
    """A group of attempts that have the same requirements for a node."""

    queue: str
    labels: dict[str, str]  # The required labels, including reserved ones.
    size: ResourceSize | None  # The resources of each attempt, or None if they use slots.
    is_steady: bool  # Whether they must avoid preemptible nodes.
    needs_walls: bool
    running: int  # Counted only on nodes that accept tasks.
    waiting: int  # Excludes attempts that wait for quota or in a paused queue.
    # Without a size, the runners that the group would keep busy. With one, how many of `waiting` should run at once.
    load: float


class MemberCapacity(Struct, frozen=True, kw_only=True, array_like=True):
    """A member's capacity, either now or when it was last up."""

    id: str
    labels: dict[str, str]
    queues: list[str] | None
    slots: int
    offer: ResourceSize | None
    held: ResourceSize | None  # The reserved part of `offer`, if any.
    has_walls: bool | None  # None if it has not reported to this leader.
    takes_tasks: bool


class PoolDemand(Struct, frozen=True, array_like=True):
    """All work groups, and the members' capacities in joining order. Members that have never reported are omitted."""

    needs: list[WorkGroup]
    capacities: list[MemberCapacity] = msgspec.field(name="rooms")


class _Requirements(NamedTuple):
    queue: str
    labels: Labels
    size: ResourceSize | None
    is_steady: bool
    needs_sandbox: bool

    def fits(self, worker: Worker) -> bool:
        more = (
            *([NON_PREEMPTIBLE_LABEL] if self.is_steady else []),
            *([SANDBOX_LABEL] if self.needs_sandbox else []),
        )
        return worker.accepts(self.queue, (*self.labels, *more))


@dataclass(slots=True)
class _Sums:
    running: int = 0
    waiting: int = 0
    busy: float = 0.0
    cost_s: float = 0.0  # The total for the running attempts.


class PoolDemandTracker:
    """Computes the `PoolDemand` from the leader's scheduler."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._replica = coordinator.replica
        self._scheduler = coordinator.leader.scheduler
        self._dispatcher = coordinator.leader.dispatcher
        self._demand = coordinator.leader.demand
        self._mixes: dict[str, Counter[_Requirements]] = {}
        """The last non-empty mix of tasks in each worker's slots. A snapshot rarely catches short tasks running."""

    def snapshot(self) -> PoolDemand:
        """Return the current demand and capacities."""
        scheduler = self._scheduler
        # Even if no node is preemptible yet, because one may be started.
        self._dispatcher.on_preemptible_worker()
        active_workers = [worker for worker in scheduler.workers.values() if worker.capacity]
        sums: defaultdict[_Requirements, _Sums] = defaultdict(_Sums)
        self._mixes = {worker.id: self._count_running(worker, sums) for worker in active_workers}
        for lane in scheduler.inspector.waiting_reasons():
            if not lane.is_bounded and lane.queue not in scheduler.paused_queues:
                labels = tuple(sorted(lane.labels.items()))
                sums[
                    _Requirements(lane.queue, labels, lane.size, lane.is_steady, lane.needs_walls)
                ].waiting += lane.waiting
        largest = sorted(
            sums, key=lambda requirements: -sums[requirements].running - sums[requirements].waiting
        )[:needs_max]
        members = sorted(self._replica.state.membership.members.values(), key=lambda member: member.joined_at)
        return PoolDemand(
            [self._work_group(requirements, sums[requirements], active_workers) for requirements in largest],
            [
                _member_capacity(each, scheduler.workers.get(each.id))
                for each in members
                if each.up or each.offer is not None
            ],
        )

    def _count_running(
        self, worker: Worker, sums: defaultdict[_Requirements, _Sums]
    ) -> Counter[_Requirements]:
        """Add the worker's running attempts to `sums`, and return the mix of those that use slots.

        The worker's busy runners are divided among that mix.
        """
        mix: Counter[_Requirements] = Counter()
        for ready in worker.running.values():
            requirements = self._requirements_of(ready)
            sums[requirements].running += 1
            sums[requirements].cost_s += ready.program.costs_s[ready.attempt.segment]
            if requirements.size is None:
                mix[requirements] += 1
        mix = mix or self._mixes.get(worker.id, mix)
        busy, total = round(slots_busy(worker), 2), mix.total()
        for requirements, count in mix.items() if busy else ():
            sums[requirements].busy += busy * count / total
        return mix

    def _requirements_of(self, ready: ReadyAttempt) -> _Requirements:
        required, _ = self._dispatcher.labels_for(ready)
        return _Requirements(
            ready.attempt.queue or ready.program.queues[ready.attempt.segment],
            tuple(sorted(node_labels(required).items())),
            size_of(ready.program, ready.attempt),
            NON_PREEMPTIBLE_LABEL in required,
            SANDBOX_LABEL in required,
        )

    def _work_group(
        self, requirements: _Requirements, sums: _Sums, active_workers: list[Worker]
    ) -> WorkGroup:
        load = sums.busy
        if requirements.size is not None:
            usual_s = sums.cost_s / sums.running if sums.running else BACKLOG_CLEAR_S
            load = math.ceil(sums.waiting * min(usual_s / BACKLOG_CLEAR_S, 1.0))
        elif sums.waiting:
            fitting = [worker for worker in active_workers if requirements.fits(worker)]
            load += runners_for_backlog(
                sums.waiting,
                busy=sum(map(slots_busy, fitting)),
                slots=sum(worker.slots for worker in fitting),
                done_per_s=self._demand.done_per_s(fitting),
            )
        return WorkGroup(
            queue=requirements.queue,
            labels=dict(requirements.labels),
            size=requirements.size,
            is_steady=requirements.is_steady,
            needs_walls=requirements.needs_sandbox,
            running=sums.running,
            waiting=sums.waiting,
            load=load,
        )


def _member_capacity(member: ClusterMember, worker: Worker | None) -> MemberCapacity:
    offer = worker.offer if worker is not None else member.offer
    return MemberCapacity(
        id=member.id,
        labels=member.labels,
        queues=member.queues,
        slots=member.slots,
        offer=None if offer is None else offer.size,
        held=worker.reserved_resources if worker is not None and worker.holding else None,
        has_walls=None if worker is None else worker.has_sandbox,
        takes_tasks=worker is not None and worker.capacity > 0,
    )
