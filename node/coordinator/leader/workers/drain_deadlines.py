"""Moves work off nodes that will leave at a known time, because of `cluster drain --within` or a shutdown.

    not started, writes included       recalled, and dispatched again as the same attempt
    pure or read, will end in time     stays, but is handed over at `HANDOVER_MARGIN_S` before the deadline
    pure or read, will end too late    lost as `handed_over`, which uses no retry; the node is then notified
    pure or read, no other worker      stays until the node has left, and is then `handed_over`
    a write that has started           always stays

The loss is committed before another node gets the next attempt, so a late result of the first attempt is fenced.

Nothing here is durable. A new leader gets the deadline from the state or from the node's report, and step durations
from the history (see `DurationCache`).
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from node.coordinator.leader.proposer import CommitReceipt
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.run import commands as c
from node.coordinator.run.retries.failures import HANDED_OVER
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.executions.program import UNKNOWN_COST_S
from node.coordinator.state.executions.scopes import size_of
from node.language.policies.resources import fits
from node.worker.messages import TaskOutcome

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

log = logging.getLogger(__name__)

HANDOVER_MARGIN_S: Final = 1.0
"""The time that is needed before a node leaves for one check, one commit and the delivery of the notice."""
RECALL_TIMEOUT_S: Final = 0.15
"""A recalled task that has not come back within this time is assumed to have started."""
RECALL_REPEAT_S: Final = 1.0
"""The interval for repeating a recall, because a broken peer connection loses messages."""
_TOO_LONG: Final = (
    "its node leaves before the step would finish; another node runs it, and this does not count as a retry"
)
_GONE: Final = "its node has left, as announced; the step runs again, and this does not count as a retry"

NotifyWorker = Callable[[str, list[AttemptKey]], None]


def ends_in_time(*, usual_s: float | None, ran_s: float, left_s: float) -> bool:
    """Return whether a task is likely to end before the handover margin of a node that leaves in `left_s`.

    A task that has overrun its usual duration is expected to need the overrun once more. An unknown duration counts as
    zero.
    """
    return abs((usual_s or 0.0) - ran_s) < left_s - HANDOVER_MARGIN_S


@dataclass(slots=True)
class _Recall:
    """Records when one node was requested to return its tasks."""

    last_at: float = float("-inf")
    first_at: dict[AttemptKey, float] = field(default_factory=dict)


class DrainDeadlines:
    """Recalls and hands over the tasks of leaving workers. All times are event loop times, as in
    `Worker.dispatched`.
    """

    def __init__(self, leader: Leader, *, give_back: NotifyWorker, give_up: NotifyWorker) -> None:
        """Store the callbacks that make a worker return or abandon tasks (see node/worker/scheduling/handover.py)."""
        self._leader = leader
        self._scheduler = leader.scheduler
        self._give_back = give_back
        self._give_up = give_up
        self._recalls: dict[str, _Recall] = {}
        self.handed_over_total = 0

    def forget(self, worker_id: str) -> None:
        """Forget a worker that is no longer leaving, or is no longer attached to this leader."""
        self._recalls.pop(worker_id, None)

    def review_tasks(self, worker: Worker, left_s: float, now: float) -> None:
        """Recall the worker's tasks, and hand over those that will not end in time.

        This is called repeatedly, because a task may turn out to be slow, or a worker that can run it may join.
        """
        movable = {
            key: ready
            for key, ready in worker.running.items()
            if key not in worker.stopping and (_writes(ready) or self._has_other_worker(ready, worker))
        }
        recall = self._recalls.setdefault(worker.id, _Recall())
        if movable and (
            now - recall.last_at >= RECALL_REPEAT_S or not recall.first_at.keys() >= movable.keys()
        ):
            recall.last_at = now
            self._give_back(worker.id, list(movable))
        recall.first_at = {key: recall.first_at.get(key, now) for key in movable}
        late = [
            key
            for key, ready in movable.items()
            if not _writes(ready)
            and (now - recall.first_at[key] >= RECALL_TIMEOUT_S or left_s <= HANDOVER_MARGIN_S)
            and not ends_in_time(usual_s=self._usual_s(ready), ran_s=self._leader.ran_s(ready), left_s=left_s)
        ]
        if late:
            receipt = CommitReceipt(lambda: self._give_up(worker.id, late))
            self._hand_over(worker, late, _TOO_LONG, receipt)
            receipt.settle()

    def take_outcomes(self, worker: Worker, outcomes: Iterable[TaskOutcome], receipt: CommitReceipt) -> None:
        """Handle a leaving worker's lost tasks before they are reported, so that they do not count as failures."""
        closed = []
        for outcome in outcomes:
            key = (outcome.execution_id, outcome.segment, outcome.path, outcome.attempt)
            if outcome.lost is None or (ready := worker.running.get(key)) is None:
                continue
            if not outcome.lost.started:
                if self._release(worker, key):
                    self._leader.dispatcher.heartbeats.pop(key)
                    self._leader.dispatcher.redispatch(ready)
            elif outcome.lost.code == "pool_closed" and not _writes(ready):
                closed.append(key)
        self._hand_over(worker, closed, _GONE, receipt)

    def on_worker_gone(self, worker: Worker, receipt: CommitReceipt) -> None:
        """Hand over everything but writes. Call this before detaching the worker, which leaves its writes in doubt."""
        keys = [key for key, ready in worker.running.items() if not _writes(ready)]
        self._hand_over(worker, keys, _GONE, receipt)

    def _has_other_worker(self, ready: ReadyAttempt, leaving: Worker) -> bool:
        """Return whether another node could run the attempt, now or when it has free capacity."""
        x, program, segment = ready.execution, ready.program, ready.attempt.segment
        queue = ready.attempt.queue or program.queues[segment]
        if x.paused is not None or queue in self._scheduler.paused_queues:
            return False
        required, _ = self._leader.dispatcher.labels_for(ready)
        size = None if program.resources[segment] is None else size_of(program, ready.attempt)
        return any(
            other is not leaving
            and other.capacity
            and other.accepts(queue, required)
            and (size is None or (other.offer is not None and fits(size, other.offer.size)))
            for other in self._scheduler.workers.values()
        )

    def _usual_s(self, ready: ReadyAttempt) -> float | None:
        """Return the step's duration as this leader measured it (near the recent maximum), or else from the
        history.
        """
        cost_s = ready.program.costs_s[ready.attempt.segment]
        if cost_s != UNKNOWN_COST_S:
            return cost_s
        times = self._leader.durations.times_of(ready)
        return None if times is None else times.quantile_s(0.9)

    def _hand_over(self, worker: Worker, keys: list[AttemptKey], reason: str, receipt: CommitReceipt) -> None:
        leader = self._leader
        for key in keys:
            held_us = leader.reports.count_lost(worker, key)
            if self._release(worker, key):
                details, _ = leader.dispatcher.heartbeats.pop(key)
                lost = c.Lost(*key, HANDED_OVER, reason, False, details, worker.id, held_us)
                leader.proposer.submit(lost, size=len(details or b""), receipt=receipt)
                self.handed_over_total += 1
        if keys:
            leader.dispatcher.schedule()  # Quota was freed, whatever happens to these attempts.
            log.info(
                "the tasks of a departing node are reassigned",
                extra={"event": "coordinator.handed_over", "worker_id": worker.id, "tasks": len(keys)},
            )

    def _release(self, worker: Worker, key: AttemptKey) -> bool:
        """Release the attempt from the worker. Return False if it is hedged and still runs on another worker."""
        ready = self._scheduler.assignments.release(worker.id, key)
        assert ready is not None, "it was the worker's"
        if self._scheduler.assignments.is_running(key):
            return False
        self._leader.breakers.release_probe(key)
        self._leader.hedging.on_ended(ready, succeeded=False)
        return True


def _writes(ready: ReadyAttempt) -> bool:
    return ready.program.writes[ready.attempt.segment]
