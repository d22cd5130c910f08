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

from node.coordinator.leader.proposals import Receipt
from node.coordinator.leader.scheduler import is_current, key_of
from node.coordinator.leader.usual_times import Kept, Subject, subject_of
from node.coordinator.settings import Settings
from node.coordinator.state.effects import Ready
from node.coordinator.state.state import AttemptKey
from node.errors import ThaiyyalError

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

log = logging.getLogger(__name__)

_KEPT: Final = 200  # durations of a step: those of its last attempts
_STEPS_MAX: Final = 1000  # that are measured; the one that was asked for least lately goes
_EARLY_S: Final = 0.002  # that a timer of the loop may ring before its time
_SAVED_MAX: Final = 10.0  # second attempts that may go at once after a quiet time


class Durations:
    """How long the last attempts of one step took, from hand-out to report."""

    __slots__ = ("_last", "_p95", "_since")

    def __init__(self) -> None:
        self._last: deque[float] = deque(maxlen=_KEPT)
        self._p95 = 0.0
        self._since = 0  # durations that the p95 does not know yet

    def add(self, duration_s: float) -> None:
        """One more has ended."""
        self._last.append(duration_s)
        self._since += 1

    def p95_s(self, sample_min: int) -> float | None:
        """None while there are too few."""
        count = len(self._last)
        if count < sample_min:
            return None
        if self._since * 20 >= count:  # sorting for each of them would be felt
            self._p95 = sorted(self._last)[min(count * 95 // 100, count - 1)]
            self._since = 0
        return self._p95


class Hedging:
    """Owner of what is measured, and of who waits for a second worker. Part of the leader, in a file of its own."""

    def __init__(self, leader: Leader, settings: Settings) -> None:
        self._leader = leader
        self._settings = settings
        self._loop = asyncio.get_running_loop()
        self._steps: dict[tuple[bytes, int], Durations] = {}
        self.out: dict[AttemptKey, float] = {}
        """Attempts that may be hedged -> when they were handed out."""
        self._untimed: dict[AttemptKey, Ready] = {}  # those of them whose p95 is not known yet
        self._due: list[tuple[float, AttemptKey]] = []
        self._alarm_at = float("inf")
        self._saved = 1.0
        self.sent_total = 0
        """Second workers that were given an attempt."""

    def clear(self) -> None:
        """Another leader, another picture. What steps take stays true."""
        self.out.clear()
        self._untimed.clear()
        self._due.clear()
        self._alarm_at = float("inf")

    def handed_out(self, ready: Ready) -> None:
        """A worker has this attempt; its step may be hedged."""
        now = self._loop.time()
        key = key_of(ready)
        self.out[key] = now
        self._saved = min(self._saved + self._settings.hedge_share, _SAVED_MAX)
        self._watch(key, ready, fetch=True)

    def recorded(self, subject: Subject, kept: Kept) -> None:
        """Usual times have come: what was handed out before may be late by them. Tables that were behind are asked
        again for an attempt that still hangs: there may be no next one to ask."""
        self._watch_untimed(subject, fetch=False)
        if self._untimed and kept.is_partial:
            wait_s = kept.old_at - self._leader.cluster_time + 2 * _EARLY_S
            self._leader.later(max(wait_s, 0.0), lambda: self._watch_untimed(subject, fetch=True))

    def _watch_untimed(self, subject: Subject, *, fetch: bool) -> None:
        theirs = [each for each in self._untimed.items() if subject_of(each[1].execution) == subject]
        for key, ready in theirs:
            del self._untimed[key]
            self._watch(key, ready, fetch=fetch)

    def _watch(self, key: AttemptKey, ready: Ready, *, fetch: bool) -> None:
        sample_min = self._settings.hedge_sample_min
        p95_s = self._durations(ready).p95_s(sample_min)
        if p95_s is None:
            times = self._leader.expectations.times_of(ready, fetch=fetch, by_size=False)
            if times is None or times.count < sample_min:
                self._untimed[key] = ready
                return
            p95_s = times.quantile_s(0.95)
        heapq.heappush(self._due, (self.out[key] + p95_s, key))
        self._set_alarm()

    def _durations(self, ready: Ready) -> Durations:
        step = (ready.execution.plan, ready.attempt.segment)
        found = self._steps.pop(step, None)
        if found is None:
            found = Durations()
            if len(self._steps) >= _STEPS_MAX:
                del self._steps[next(iter(self._steps))]
        self._steps[step] = found  # at the end: used last
        return found

    def _set_alarm(self) -> None:
        """Look again when the next one is late. One that is set for later rings too, and finds that it was replaced."""
        if self._due and self._due[0][0] < self._alarm_at:
            self._alarm_at = self._due[0][0]
            self._leader.later(max(self._alarm_at - self._loop.time(), 0.0), self._look)

    def _look(self) -> None:
        """Give a second worker to what is late."""
        now = self._loop.time()
        if now < self._alarm_at - _EARLY_S:
            return
        self._alarm_at = float("inf")
        while self._due and self._due[0][0] <= now:
            _, key = heapq.heappop(self._due)
            worker = self._leader.scheduler.worker_of(key)
            if key not in self.out or worker is None:
                continue  # it has ended
            ready = worker.running[key]
            if is_current(ready) and not self._hedge(ready):
                heapq.heappush(self._due, (now + self._settings.hedge_retry_s, key))
        self._set_alarm()

    def _hedge(self, ready: Ready) -> bool:
        """False: not now. Only what would stand idle is used, and no more than the share."""
        leader = self._leader
        if self._saved < 1.0 or len(leader.scheduler) or ready.execution.paused is not None:
            return False
        program, segment = ready.program, ready.attempt.segment
        queue = program.queues[segment]
        if queue in leader.state.paused_queues or leader.guard.is_watched(ready):
            return False
        key = key_of(ready)
        required, _ = leader.dispatching.labels_for(ready)
        worker = leader.scheduler.another_for(key, queue, required)
        if worker is None:
            return False
        try:
            worker.sink.submit([leader.dispatching.frame(ready, leader.cluster_time)])
        except ThaiyyalError:  # its link is full
            return False
        leader.scheduler.share(ready, worker)
        self._saved -= 1.0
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

    def ended(self, ready: Ready, *, well: bool) -> None:
        """An attempt that may be hedged has no worker any more."""
        key = key_of(ready)
        since = self.out.pop(key, None)
        self._untimed.pop(key, None)
        if since is not None and well:
            self._durations(ready).add(self._loop.time() - since)

    def first(self, ready: Ready, receipt: Receipt | None) -> Receipt:
        """A result has come while another worker has the attempt too. The answer goes with its command: when that is
        committed the other one is told to stop, and `receipt` is settled."""
        key = key_of(ready)
        if receipt is not None:
            receipt.add()

        def committed() -> None:
            self._leader.scheduler.stop(key, gently=True)
            if receipt is not None:
                receipt.settle()

        return Receipt(committed)
