"""The messages of a drill, and the rules for when a node is isolated. This module is pure.

Without the region, the other nodes may lose their majority, and then nobody can commit the end of the drill. Isolation
is therefore a lease, which a leader with a confirmed majority renews every second.

A node rejoins automatically if it gets no renewal for `patience_s`, or when the drill's time is over by its own clock.
After rejoining, it is never isolated again in the same drill.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

from msgspec import Struct

from node.features.regions.rows import drill_s_max
from node.worker.messages import TaskKey

RENEW_INTERVAL_S: Final = 1.0
LEASE_S: Final = 4.0
"""The lease duration. It tolerates two lost renewals."""
ELECTION_LEASE_S: Final = 10.0
"""The lease duration if the leader is isolated too. It lasts until the next leader's first message."""
tasks_told_max: Final = 4096
"""The most tasks that one response lists. A node reports only the count of the rest."""

DrillMessageKind = Literal["get_ready", "be_silent", "speak"]
RejoinReason = Literal["", "told", "time", "no_word"]


class DrillMessage(Struct, frozen=True, array_like=True):
    """A message from the leader to a node in a drill."""

    number: int  # The drill's number.
    region: str
    term: int
    kind: DrillMessageKind
    left_s: float = 0.0  # The drill's remaining time.
    patience_s: float = 0.0  # The lease duration.
    inside: tuple[str, ...] = ()  # the members of the region
    wants_tasks: bool = False

    @property
    def is_within_bounds(self) -> bool:
        """Whether the durations are in range. A node rejects any other message."""
        return 0.0 <= self.left_s <= drill_s_max and 0.0 <= self.patience_s <= ELECTION_LEASE_S


class DrillResponse(Struct, frozen=True, array_like=True):
    """A node's response to a drill message."""

    is_silent: bool
    why_not: RejoinReason = ""  # Why the isolation ended; empty if it has not ended or started.
    tasks: tuple[TaskKey, ...] = ()  # Tasks with no acknowledged outcome when the isolation started.
    more_tasks: int = 0
    linked: tuple[str, ...] = ()  # In response to "speak": the workers that it is connected to.


@dataclass(slots=True)
class IsolationLease:
    """Tracks whether one node is isolated. Times are from its own monotonic clock."""

    number: int = 0  # The newest drill that the node knows of.
    is_silent: bool = False
    why_not: RejoinReason = ""
    _until: float = 0.0
    _renew_by: float = 0.0

    def receive(self, message: DrillMessage, now: float) -> None:
        """Apply a message. Messages of an earlier drill are ignored."""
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
        """The time at which the isolation ends unless the lease is renewed."""
        return min(self._until, self._renew_by)

    def check_expiry(self, now: float) -> None:
        """End the isolation if the lease or the drill's time has run out."""
        if self.is_silent and now >= self.expires_at:
            self.is_silent, self.why_not = False, "time" if self._until <= self._renew_by else "no_word"
