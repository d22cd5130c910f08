"""Decides what a new leader does with attempts that may still be running. This module does no I/O.

The state says that an attempt is ACTIVE, but not where it runs. A new leader therefore holds each one back until all
members that are up have reported their attempts, or the wait times out:

    reported by a worker    adopted, so that it does not run twice
    on no member            certainly never started: dispatched again, writes included
    anything else           in doubt: a write is lost (`outcome_unknown`), others are dispatched again

"On no member" is proven only if all reports are complete. Doubt remains if a member was unreachable, has restarted
since it was last accepted (its earlier attempts may have run), or was removed while the attempt was ACTIVE. A member on
which the `TaskPlacer` has blocked writes raises no doubt about writes.

Unrepeatable writes are decided in a second round, because the leader waits longer for them (write_grace.py).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.run.retries.lost_writes import is_unrepeatable
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import AttemptKey


@dataclass(frozen=True, slots=True)
class TakeoverVerdict:
    """The decision about the attempts that no worker has reported."""

    not_running: list[ReadyAttempt] = field(default_factory=list)
    in_doubt: list[ReadyAttempt] = field(default_factory=list)

    def above_window(self, write_window: int) -> set[AttemptKey]:
        """Return the writes in `not_running` beyond each queue's write window. That many had been granted
        for a slot.
        """
        counts: Counter[str] = Counter()
        above = set()
        for ready in self.not_running:
            program, segment = ready.program, ready.attempt.segment
            if program.writes[segment]:
                counts[ready.attempt.queue or program.queues[segment]] += 1
                if counts[ready.attempt.queue or program.queues[segment]] > write_window:
                    above.add(key_of(ready))
        return above


class TakeOver:
    """Holds the attempts whose location is unknown after a leader change."""

    def __init__(
        self,
        awaited: Iterable[str],
        *,
        provable: bool = True,
        doubt_before: float = float("-inf"),
        without_writes: Iterable[str] = (),
    ) -> None:
        """Start waiting for the reports of the `awaited` members, which are those that are up.

        `provable` says whether the state knows every node that could have an attempt. Attempts that became ready before
        cluster time `doubt_before` may be on a removed member. `without_writes` lists members that certainly run no
        writes.
        """
        self._pending: dict[AttemptKey, ReadyAttempt] = {}
        self._awaited = set(awaited)
        self._provable = provable
        self._restarted: set[str] = set()
        self._without_writes = frozenset(without_writes)
        self._doubt_before = doubt_before
        self.is_decided = False
        self.has_only_writes = False  # The first round has left the unrepeatable writes.

    def __len__(self) -> int:
        return len(self._pending)

    def __iter__(self) -> Iterator[AttemptKey]:
        return iter(self._pending)

    def __contains__(self, key: AttemptKey) -> bool:
        return key in self._pending

    @property
    def awaited(self) -> frozenset[str]:
        """Members that have not reported."""
        return frozenset(self._awaited)

    @property
    def awaited_writers(self) -> frozenset[str]:
        """Members that have not reported, and may run writes."""
        return frozenset(self._awaited - self._without_writes)

    @property
    def can_decide(self) -> bool:
        """Whether the decision is due: all members have reported, or no attempt is pending."""
        return not self.is_decided and (not self._awaited or not self._pending)

    def hold(self, ready: ReadyAttempt) -> None:
        """Hold back an attempt that may be running on some worker."""
        assert not self.is_decided, "a new leader holds attempts before it hears reports"
        self._pending[key_of(ready)] = ready

    def take(self, key: AttemptKey) -> ReadyAttempt | None:
        """Remove and return an attempt that a worker has reported, or None if it is not pending."""
        return self._pending.pop(key, None)

    def record_report(self, worker_id: str, *, continuous: bool) -> None:
        """Record a member's full report. `continuous` means that it has lost nothing since it was last accepted."""
        if worker_id in self._awaited:
            self._awaited.discard(worker_id)
            if not continuous:
                self._restarted.add(worker_id)

    def decide(self, *, spares_writes: bool = False) -> TakeoverVerdict:
        """Classify the pending attempts by the reports so far. The caller acts on the verdict."""
        unknown = self._awaited | self._restarted
        no_write_is_unknown = unknown <= self._without_writes
        spared = {
            key: ready
            for key, ready in self._pending.items()
            if spares_writes and is_unrepeatable(ready.program, ready.attempt)
        }
        pending = [ready for key, ready in self._pending.items() if key not in spared]
        self._pending, self.is_decided, self.has_only_writes = spared, not spared, bool(spared)
        verdict = TakeoverVerdict()
        for ready in pending:
            is_known = no_write_is_unknown if ready.program.writes[ready.attempt.segment] else not unknown
            sure = self._provable and is_known and ready.attempt.since > self._doubt_before
            (verdict.not_running if sure else verdict.in_doubt).append(ready)
        return verdict
