"""What a new leader does about attempts that may be running. Pure: who reported what goes in, verdicts come out.

The state says that an attempt is ACTIVE, never where. So a new leader holds each of them until every member that is
up has reported what it has, or time is up:

    reported by a worker            adopted: it is not run twice
    had by none of all members      certainly not running, and never started: handed out again, writes too
    anything else                   in doubt: a write is lost (`outcome_unknown`), others are handed out again

"Had by none" is a proof only if every report was one: a member that could not be asked, one that has restarted since it
was last accepted (what it had before is gone, and may have run), and a member that was removed while the attempt was
ACTIVE each leave a doubt. One that a drill has kept from writes leaves none about these.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from node.coordinator.leader.scheduling.scheduler import key_of
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.state import AttemptKey


@dataclass(frozen=True, slots=True)
class TakeoverVerdict:
    """What becomes of the attempts that nobody reported."""

    not_running: list[ReadyAttempt] = field(default_factory=list)  # certainly not running
    in_doubt: list[ReadyAttempt] = field(default_factory=list)

    def above_window(self, write_window: int) -> set[AttemptKey]:
        """Of those that go again, the writes that are more than the window: so many were granted for a slot."""
        counts: Counter[str] = Counter()
        above = set()
        for ready in self.not_running:
            program, segment = ready.program, ready.attempt.segment
            if program.writes[segment]:
                counts[program.queues[segment]] += 1
                if counts[program.queues[segment]] > write_window:
                    above.add(key_of(ready))
        return above


class TakeOver:
    """Attempts in the air after a change of leader. Decided once; afterwards it holds nothing."""

    def __init__(
        self,
        awaited: Iterable[str],
        *,
        provable: bool = True,
        doubt_before: float = float("-inf"),
        without_writes: Iterable[str] = (),
    ) -> None:
        """`awaited`: members that are up. `provable`: the state knows who could have an attempt at all.

        Attempts that became ready before `doubt_before` (cluster time) may be with a member that was removed.
        `without_writes`: members that are known to have none.
        """
        self._pending: dict[AttemptKey, ReadyAttempt] = {}
        self._awaited = set(awaited)
        self._provable = provable
        self._restarted: set[str] = set()
        self._without_writes = frozenset(without_writes)
        self._doubt_before = doubt_before
        self.is_decided = False

    def __len__(self) -> int:
        return len(self._pending)

    def __contains__(self, key: AttemptKey) -> bool:
        return key in self._pending

    @property
    def awaited(self) -> frozenset[str]:
        """Members that have not reported."""
        return frozenset(self._awaited)

    @property
    def can_decide(self) -> bool:
        """Has everybody reported, or is there nothing to ask for?"""
        return not self.is_decided and (not self._awaited or not self._pending)

    def hold(self, ready: ReadyAttempt) -> None:
        """This attempt may be with somebody."""
        assert not self.is_decided, "a new leader holds attempts before it hears reports"
        self._pending[key_of(ready)] = ready

    def take(self, key: AttemptKey) -> ReadyAttempt | None:
        """A worker has it. None if it is not held (any more)."""
        return self._pending.pop(key, None)

    def record_report(self, worker_id: str, *, continuous: bool) -> None:
        """A member has told everything that it has. `continuous`: it lost nothing since it was last accepted."""
        if worker_id in self._awaited:
            self._awaited.discard(worker_id)
            if not continuous:
                self._restarted.add(worker_id)

    def decide(self) -> TakeoverVerdict:
        """With what is known now. The caller acts on it."""
        unknown = self._awaited | self._restarted
        no_write_is_unknown = unknown <= self._without_writes
        pending = list(self._pending.values())
        self._pending.clear()
        self.is_decided = True
        verdict = TakeoverVerdict()
        for ready in pending:
            is_known = no_write_is_unknown if ready.program.writes[ready.attempt.segment] else not unknown
            sure = self._provable and is_known and ready.attempt.since > self._doubt_before
            (verdict.not_running if sure else verdict.in_doubt).append(ready)
        return verdict
