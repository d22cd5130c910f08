"""Hedging: an attempt that takes longer than 95 of 100 did is given to a second worker; the first result counts.

For steps whose policy asks for it, and that write nothing. Both workers have the same attempt, so the state needs no
rule of its own: the report that is applied first ends the attempt, the other one is fenced. Its worker is told to stop
when the first report is committed. When one of the two reports a failure, or is lost, nothing follows: the other one
decides.

What is learned and what is out is volatile: a new leader knows only what workers report, keeps one of the two and stops
the other, and learns anew. Until it has seen enough attempts it goes by the p95 of the recorded ones (expected.py).
"""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections import deque
from typing import TYPE_CHECKING, Final

from node.coordinator.leader.proposer import CommitReceipt
from node.coordinator.leader.reads.duration_cache import CachedDurations, DurationKey, duration_key_of
from node.coordinator.leader.scheduling.scheduler import is_current, key_of
from node.coordinator.settings import Settings
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.state import AttemptKey
from node.errors import ThaiyyalError

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

log = logging.getLogger(__name__)

_SAMPLES_MAX: Final = 200  # durations of a step: those of its last attempts
_STEPS_MAX: Final = 1000  # that are measured; the one that was asked for least lately goes
_EARLY_S: Final = 0.002  # that a timer of the loop may ring before its time
_BURST_MAX: Final = 10.0  # second attempts that may go at once after a quiet time


class RecentDurations:
    """How long the last attempts of one step took, from hand-out to report."""

    __slots__ = ("_added_since_sort", "_last", "_p95")

    def __init__(self) -> None:
        self._last: deque[float] = deque(maxlen=_SAMPLES_MAX)
        self._p95 = 0.0
        self._added_since_sort = 0  # durations that the p95 does not know yet

    def add(self, duration_s: float) -> None:
        """One more has ended."""
        self._last.append(duration_s)
        self._added_since_sort += 1

    def p95_s(self, sample_min: int) -> float | None:
        """None while there are too few."""
        count = len(self._last)
        if count < sample_min:
            return None
        if self._added_since_sort * 20 >= count:  # sorting for each of them would be felt
            self._p95 = sorted(self._last)[min(count * 95 // 100, count - 1)]
            self._added_since_sort = 0
        return self._p95


class HedgeController:
    """Owner of what is measured, and of who waits for a second worker. Part of the leader, in a file of its own."""

    def __init__(self, leader: Leader, settings: Settings) -> None:
        self._leader = leader
        self._settings = settings
        self._loop = asyncio.get_running_loop()
        self._steps: dict[tuple[bytes, int], RecentDurations] = {}
        self.dispatched_at: dict[AttemptKey, float] = {}
        """Attempts that may be hedged -> when they were handed out."""
        self._untimed: dict[AttemptKey, ReadyAttempt] = {}  # those of them whose p95 is not known yet
        self._due: list[tuple[float, AttemptKey]] = []
        self._alarm_at = float("inf")
        self._tokens = 1.0
        self.sent_total = 0
        """Second workers that were given an attempt."""

    def clear(self) -> None:
        """Another leader, another picture. What steps take stays true."""
        self.dispatched_at.clear()
        self._untimed.clear()
        self._due.clear()
        self._alarm_at = float("inf")

    def on_dispatched(self, ready: ReadyAttempt) -> None:
        """A worker has this attempt; its step may be hedged."""
        now = self._loop.time()
        key = key_of(ready)
        self.dispatched_at[key] = now
        self._tokens = min(self._tokens + self._settings.hedge_share, _BURST_MAX)
        self._watch(key, ready, fetch=True)

    def on_durations_fetched(self, subject: DurationKey, cached: CachedDurations) -> None:
        """Usual times have come: what was handed out before may be late by them. Tables that were behind are asked
        again for an attempt that still hangs: there may be no next one to ask."""
        self._watch_untimed(subject, fetch=False)
        if self._untimed and cached.is_partial:
            wait_s = cached.old_at - self._leader.cluster_time + 2 * _EARLY_S
            self._leader.later(max(wait_s, 0.0), lambda: self._watch_untimed(subject, fetch=True))

    def _watch_untimed(self, subject: DurationKey, *, fetch: bool) -> None:
        theirs = [each for each in self._untimed.items() if duration_key_of(each[1].execution) == subject]
        for key, ready in theirs:
            del self._untimed[key]
            self._watch(key, ready, fetch=fetch)

    def _watch(self, key: AttemptKey, ready: ReadyAttempt, *, fetch: bool) -> None:
        sample_min = self._settings.hedge_sample_min
        p95_s = self._durations(ready).p95_s(sample_min)
        if p95_s is None:
            times = self._leader.eta.times_of(ready, fetch=fetch, by_size=False)
            if times is None or times.count < sample_min:
                self._untimed[key] = ready
                return
            p95_s = times.quantile_s(0.95)
        heapq.heappush(self._due, (self.dispatched_at[key] + p95_s, key))
        self._set_alarm()

    def _durations(self, ready: ReadyAttempt) -> RecentDurations:
        step = (ready.execution.plan, ready.attempt.segment)
        found = self._steps.pop(step, None)
        if found is None:
            found = RecentDurations()
            if len(self._steps) >= _STEPS_MAX:
                del self._steps[next(iter(self._steps))]
        self._steps[step] = found  # at the end: used last
        return found

    def _set_alarm(self) -> None:
        """Look again when the next one is late. One that is set for later rings too, and finds that it was replaced."""
        if self._due and self._due[0][0] < self._alarm_at:
            self._alarm_at = self._due[0][0]
            self._leader.later(max(self._alarm_at - self._loop.time(), 0.0), self._hedge_overdue)

    def _hedge_overdue(self) -> None:
        """Give a second worker to what is late."""
        now = self._loop.time()
        if now < self._alarm_at - _EARLY_S:
            return
        self._alarm_at = float("inf")
        while self._due and self._due[0][0] <= now:
            _, key = heapq.heappop(self._due)
            worker = self._leader.scheduler.worker_of(key)
            if key not in self.dispatched_at or worker is None:
                continue  # it has ended
            ready = worker.running[key]
            if is_current(ready) and not self._hedge(ready):
                heapq.heappush(self._due, (now + self._settings.hedge_retry_s, key))
        self._set_alarm()

    def _hedge(self, ready: ReadyAttempt) -> bool:
        """False: not now. Only what would stand idle is used, and no more than the share."""
        leader = self._leader
        if self._tokens < 1.0 or len(leader.scheduler) or ready.execution.paused is not None:
            return False
        program, segment = ready.program, ready.attempt.segment
        queue = program.queues[segment]
        if queue in leader.state.paused_queues or leader.breakers.has_active_breaker(ready):
            return False
        key = key_of(ready)
        required, _ = leader.dispatcher.labels_for(ready)
        worker = leader.scheduler.hedge_worker_for(key, queue, required)
        if worker is None:
            return False
        try:
            worker.sink.submit([leader.dispatcher.frame(ready, leader.cluster_time)])
        except ThaiyyalError:  # its link is full
            return False
        leader.scheduler.assign_hedge(ready, worker)
        self._tokens -= 1.0
        self.sent_total += 1
        log.debug(
            "a slow attempt has a second worker",
            extra={
                "event": "coordinator.hedged",
                "execution_id": key[0],
                "attempt": key[3],
                "worker_id": worker.id,
            },
        )
        return True

    # ---- reports ----------------------------------------------------------------------------------------------

    def on_ended(self, ready: ReadyAttempt, *, succeeded: bool) -> None:
        """An attempt that may be hedged has no worker any more."""
        key = key_of(ready)
        since = self.dispatched_at.pop(key, None)
        self._untimed.pop(key, None)
        if since is not None and succeeded:
            self._durations(ready).add(self._loop.time() - since)

    def on_first_result(self, ready: ReadyAttempt, receipt: CommitReceipt | None) -> CommitReceipt:
        """A result has come while another worker has the attempt too. The answer goes with its command: when that is
        committed the other one is told to stop, and `receipt` is settled."""
        key = key_of(ready)
        if receipt is not None:
            receipt.add()

        def committed() -> None:
            self._leader.scheduler.stop(key, gently=True)
            if receipt is not None:
                receipt.settle()

        return CommitReceipt(committed)
