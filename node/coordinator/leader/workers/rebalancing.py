"""Applies the occupancy that a worker reports, so that it holds only the tasks that it can start.

- Tasks that wait inside their step, for example for the network, extend the worker's prefetch window.
- Tasks that wait for a slot are recalled if another worker has a free one. Unrepeatable writes are always recalled.
  The worker returns a task only if it has not started, so this is safe for writes.
- The `heartbeat_s` of a task does not run before the task has started.
"""

from __future__ import annotations

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.scheduling.worker_selection import Worker, with_recorded_python
from node.coordinator.run.retries.lost_writes import is_unrepeatable
from node.language.policies.policy import preference_score
from node.worker.task_protocol import Occupancy


def apply_occupancy(leader: Leader, worker: Worker, occupancy: Occupancy | None, now: float) -> None:
    """Handle the occupancy in a worker's heartbeat. `now` is event loop time."""
    before, occupancy = worker.occupancy, occupancy or Occupancy()
    worker.occupancy, heartbeats = occupancy, leader.dispatcher.heartbeats
    unstarted = {*occupancy.queued, *occupancy.preparing}
    for key in (
        unstarted.union(before.queued, before.preparing) & worker.running.keys()
    ) - worker.waiting.keys():
        if key in unstarted:
            heartbeats.extend_for_wait(key, now)
        else:
            heartbeats.record(key, None, now, leader.cluster_time)
    has_room = occupancy.extra > before.extra or occupancy.extra_sync > before.extra_sync
    if has_room or (before.queued and not occupancy.queued):
        leader.dispatcher.schedule()
    if occupancy.queued:
        _recall_queued(leader, worker, now)


def _recall_queued(leader: Leader, worker: Worker, now: float) -> None:
    workers = leader.scheduler.workers.values()
    free = {each: count for each in workers if each is not worker and (count := _startable(each)) > 0}
    for key in reversed(worker.occupancy.queued):  # The oldest ones are the next to start where they are.
        ready = worker.running.get(key)
        if ready is None or key in worker.stopping or key in worker.finishing:
            continue
        if is_unrepeatable(ready.program, ready.attempt):
            worker.sink.give_back(key, cancelled=False)
            continue
        if not free:
            continue
        lane = ready.attempt.queue or ready.program.queues[key[1]], *leader.dispatcher.labels_for(ready), None
        queue, required, preferred, _ = with_recorded_python(lane, workers)
        score = preference_score(worker.labels, preferred)
        for other in free:
            if other.accepts(queue, required) and preference_score(other.labels, preferred) >= score:
                free[other] -= 1
                if not free[other]:
                    del free[other]
                worker.sink.give_back(key, cancelled=False)
                if worker.window is not None:
                    worker.window.cut(now)
                break


def _startable(worker: Worker) -> int:
    """Return how many more tasks the worker is expected to start immediately."""
    if worker.occupancy.queued:
        return 0
    return min(
        worker.free, worker.slots + worker.occupancy.extra - len(worker.running) - len(worker.reserved)
    )
