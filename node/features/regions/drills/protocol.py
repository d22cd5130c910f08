"""What the leader of a drill says to the nodes of its region, and when such a node is silent. Pure.

Without the region the others may have no majority left, and then nobody can commit an end. So silence is lent: a leader
that a majority has just confirmed says "go on" each second, and a node that misses that word for `patience_s` speaks
again by itself. It does so too when the drill's time is over by its own clock. Having spoken, it stays so for that
drill, whatever it hears.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

from msgspec import Struct

from node.coordinator.state.cluster.regions import drill_s_max
from node.worker.messages import TaskKey

RENEW_INTERVAL_S: Final = 1.0
LEASE_S: Final = 4.0
"""For the next word: two may be lost."""
ELECTION_LEASE_S: Final = 10.0
"""For the first word of the next leader, when the one that says this falls silent itself."""
tasks_told_max: Final = 4096
"""In one answer; a node that had more tells their number."""

DrillMessageKind = Literal["get_ready", "be_silent", "speak"]
RejoinReason = Literal["", "told", "time", "no_word"]


class DrillMessage(Struct, frozen=True, array_like=True):
    """Of a leader."""

    number: int  # of the drill
    region: str
    term: int
    kind: DrillMessageKind
    left_s: float = 0.0  # of the drill
    patience_s: float = 0.0  # for the next word
    inside: tuple[str, ...] = ()  # the members of the region
    wants_tasks: bool = False

    @property
    def is_within_bounds(self) -> bool:
        """No other is taken."""
        return 0.0 <= self.left_s <= drill_s_max and 0.0 <= self.patience_s <= ELECTION_LEASE_S


class DrillResponse(Struct, frozen=True, array_like=True):
    """A node's answer."""

    is_silent: bool
    why_not: RejoinReason = ""  # any more; "": it has not been
    tasks: tuple[TaskKey, ...] = ()  # whose end no leader had taken when it fell silent
    more_tasks: int = 0
    linked: tuple[str, ...] = ()  # to "speak": the workers that would hear it at once, if it led


@dataclass(slots=True)
class IsolationLease:
    """One node's side. Times are of its own monotonic clock."""

    number: int = 0  # of the newest drill that it has heard of
    is_silent: bool = False
    why_not: RejoinReason = ""
    _until: float = 0.0
    _renew_by: float = 0.0

    def receive(self, message: DrillMessage, now: float) -> None:
        """One of an earlier drill changes nothing."""
        self.check_expiry(now)
        if message.number < self.number:
            return
        if message.number > self.number:
            self.number, self.is_silent, self.why_not = message.number, False, ""
        if self.why_not:
            return
        if message.kind == "speak":
            self.is_silent, self.why_not = False, "told"
        elif message.kind == "be_silent":
            self._until = min(self._until, now + message.left_s) if self.is_silent else now + message.left_s
            self.is_silent, self._renew_by = True, now + message.patience_s
            self.check_expiry(now)

    @property
    def expires_at(self) -> float:
        """While it is silent: unless it hears more."""
        return min(self._until, self._renew_by)

    def check_expiry(self, now: float) -> None:
        """Time has passed."""
        if self.is_silent and now >= self.expires_at:
            self.is_silent, self.why_not = False, "time" if self._until <= self._renew_by else "no_word"
