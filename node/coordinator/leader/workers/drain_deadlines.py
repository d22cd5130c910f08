"""Nodes that will be gone at a known time (`drain --within`, a stop): what of their work goes to others, and when.

    not begun                           given back, writes too: the same attempt, handed out anew
    pure or read, will end in time      stays; at the last call it goes in any case
    pure or read, will not              lost as `handed_over`, which counts against no limit; then the node is told
    pure or read, nobody else takes it  stays as long as the node does, and is `handed_over` when that is gone
    a write that has begun              stays, whatever happens

The loss is committed before another node gets the next attempt, so a late result of the first is fenced. Nothing here
is durable: a new leader has the time from the state or from the node's report, and how long a step takes from
the record (expected.py).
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
from node.coordinator.state.executions.program import UNKNOWN_COST_S
from node.coordinator.state.state import AttemptKey, size_of
from node.language.policies.resources import fits
from node.worker.messages import TaskOutcome

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

log = logging.getLogger(__name__)

HANDOVER_MARGIN_S: Final = 1.0
"""Before the node is gone: room for a look, a commit, and the way of the notice itself."""
RECALL_TIMEOUT_S: Final = 0.15
"""What has not come back so long after it was asked for has begun."""
RECALL_REPEAT_S: Final = 1.0
"""Words get lost with a link."""
_TOO_LONG: Final = "its node leaves before the step would end; another one runs it, and no retry is used up"
_GONE: Final = "its node has left, as announced; the step runs again, and no retry is used up"

NotifyWorker = Callable[[str, list[AttemptKey]], None]


def ends_in_time(*, usual_s: float | None, ran_s: float, left_s: float) -> bool:
    """Is a task likely to end before the last call of a node that has `left_s`?

    One that has outlasted what is usual, or of which nothing is known, is expected to take as long again.
    """
    return abs((usual_s or 0.0) - ran_s) < left_s - HANDOVER_MARGIN_S


@dataclass(slots=True)
class _Recall:
    """What one node was asked to give back."""

    last_at: float = float("-inf")
    first_at: dict[AttemptKey, float] = field(default_factory=dict)


class DrainDeadlines:
    """Of one leader. Times are those of the event loop, as in `Worker.handed`."""

    def __init__(self, leader: Leader, *, give_back: NotifyWorker, give_up: NotifyWorker) -> None:
        """The two tell a worker so: see node/worker/parting.py."""
        self._leader = leader
        self._scheduler = leader.scheduler
        self._give_back = give_back
        self._give_up = give_up
        self._recalls: dict[str, _Recall] = {}
        self.handed_over_total = 0

    def forget(self, worker_id: str) -> None:
        """It stays after all, or is none of this leader's any more."""
        self._recalls.pop(worker_id, None)

    def review_tasks(self, worker: Worker, left_s: float, now: float) -> None:
        """Called often, as a task may turn out slower, and somebody may come who can take it."""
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
            and not ends_in_time(
                usual_s=self._usual_s(ready), ran_s=self._leader.eta.ran_s(ready), left_s=left_s
            )
        ]
        if late:
            receipt = CommitReceipt(lambda: self._give_up(worker.id, late))
            self._hand_over(worker, late, _TOO_LONG, receipt)
            receipt.settle()

    def take_outcomes(self, worker: Worker, outcomes: Iterable[TaskOutcome], receipt: CommitReceipt) -> None:
        """Before they are reported: what comes back from a node that leaves is no failure of anybody's."""
        closed = []
        for outcome in outcomes:
            key = (outcome.execution_id, outcome.segment, outcome.path, outcome.attempt)
            if outcome.lost is None or (ready := worker.running.get(key)) is None:
                continue
            if not outcome.lost.started:
                if self._release(worker, key):
                    self._leader.dispatcher.heartbeats.pop(key)
                    self._leader.redispatch(ready)
            elif outcome.lost.code == "pool_closed" and not _writes(ready):
                closed.append(key)
        self._hand_over(worker, closed, _GONE, receipt)

    def on_worker_gone(self, worker: Worker, receipt: CommitReceipt) -> None:
        """Before it is detached, which leaves its writes in doubt."""
        keys = [key for key, ready in worker.running.items() if not _writes(ready)]
        self._hand_over(worker, keys, _GONE, receipt)

    def _has_other_worker(self, ready: ReadyAttempt, leaving: Worker) -> bool:
        """Would another node run it, at once or when it has room?"""
        x, program, segment = ready.execution, ready.program, ready.attempt.segment
        queue = program.queues[segment]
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
        """As this leader has seen it, which is near the longest of the last ones; else as it is recorded."""
        cost_s = ready.program.costs_s[ready.attempt.segment]
        if cost_s != UNKNOWN_COST_S:
            return cost_s
        times = self._leader.eta.times_of(ready)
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
            leader.dispatcher.schedule()  # their tenants' quotas have room, whatever becomes of them
            log.info(
                "tasks of a node that leaves go to others",
                extra={"event": "coordinator.handed_over", "worker_id": worker.id, "tasks": len(keys)},
            )

    def _release(self, worker: Worker, key: AttemptKey) -> bool:
        """The worker has it no more. False: another one has it too (hedges.py), and nothing is missed."""
        ready = self._scheduler.release(worker.id, key)
        assert ready is not None, "it was the worker's"
        if self._scheduler.is_running(key):
            return False
        self._leader.breakers.release_probe(key)
        self._leader.hedging.on_ended(ready, succeeded=False)
        return True


def _writes(ready: ReadyAttempt) -> bool:
    return ready.program.writes[ready.attempt.segment]
