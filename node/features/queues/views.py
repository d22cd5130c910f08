"""Builds the views of the queues from the leader's scheduler."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from msgspec.structs import asdict

from node.coordinator.leader.scheduling.queue_demand import DEFAULT_QUEUE
from node.coordinator.leader.scheduling.queue_position import WaitingReason
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.operations import QueueDemand, QueueDemandInRegions, QueueView, QueueViewInRegions
from node.coordinator.state.state import State
from node.language.policies.regions import REGION


def queue_views(state: State, scheduler: Scheduler) -> list[QueueView]:
    """Return a view of each queue that is the default, is paused, was used recently, or is named by a worker."""
    backlog = scheduler.inspector.backlog()
    oldest, handed_out = scheduler.inspector.oldest(), scheduler.inspector.dispatched_by_queue()
    unfit: dict[str, int] = {}
    lanes = scheduler.inspector.waiting_reasons()
    for lane in lanes:
        if (lane.labels or lane.needs_walls or lane.package) and not lane.workers_fitting:
            unfit[lane.queue] = unfit.get(lane.queue, 0) + lane.waiting
    names = {DEFAULT_QUEUE, *state.paused_queues, *backlog, *handed_out}
    for worker in scheduler.workers.values():
        names.update(worker.queues or ())
    views = []
    for name in sorted(names):
        fitting = [worker for worker in scheduler.workers.values() if worker.accepts(name)]
        paused = state.paused_queues.get(name)
        view = QueueView(
            name=name,
            waiting=backlog.get(name, 0),
            workers=len(fitting),
            slots=sum(worker.capacity for worker in fitting),
            paused_since=paused.since if paused is not None else None,
            paused_by=paused.by if paused is not None else "",
            claimed_by=paused.claimed_by if paused is not None else "",
            reason=paused.reason if paused is not None else "",
            waiting_since=oldest.get(name),
            handed_out=handed_out.get(name, 0),
            unfit=unfit.get(name, 0),
        )
        in_regions = backlog_by_region(lanes, name)
        views.append(QueueViewInRegions(**asdict(view), by_region=in_regions) if in_regions else view)
    return views


def with_regional_backlog(demands: list[QueueDemand], scheduler: Scheduler) -> list[QueueDemand]:
    """Add the backlog by region to the queues that have one."""
    lanes = scheduler.inspector.waiting_reasons()
    return [
        QueueDemandInRegions(**asdict(each), by_region=found)
        if (found := backlog_by_region(lanes, each.name))
        else each
        for each in demands
    ]


def backlog_by_region(lanes: Iterable[WaitingReason], queue: str = "") -> dict[str, int]:
    """Count the waiting attempts that require each region, in one queue or in all."""
    counts: Counter[str] = Counter()
    for lane in lanes:
        if REGION in lane.labels and queue in ("", lane.queue):
            counts[lane.labels[REGION]] += lane.waiting
    return dict(sorted(counts.items()))
