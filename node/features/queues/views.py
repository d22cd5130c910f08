"""Builds the views of the queues from the leader's scheduler."""

from __future__ import annotations

from msgspec.structs import asdict

from node.coordinator.leader.scheduling.queue_position import backlog_by_region
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.operations import (
    QueueView,
    QueueViewInRegions,
)
from node.coordinator.state.state import (
    State,
)


def queue_views(state: State, scheduler: Scheduler) -> list[QueueView]:
    """Return a view of each queue that is paused, has a backlog, or is named by a worker."""
    backlog = scheduler.backlog()
    oldest, handed_out = scheduler.oldest(), scheduler.dispatched_by_queue()
    unfit: dict[str, int] = {}
    lanes = scheduler.waiting_reasons()
    for lane in lanes:
        if (lane.labels or lane.needs_walls or lane.package) and not lane.workers_fitting:
            unfit[lane.queue] = unfit.get(lane.queue, 0) + lane.waiting
    names = {*state.paused_queues, *backlog}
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
