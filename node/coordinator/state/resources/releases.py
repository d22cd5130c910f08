"""A release under way, and what is counted for it. run/judged.py counts; run/judge.py judges.

Field order is the format on disk. It is of feature level 10, where no other is named.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table

SHARE_SCALE: Final = 10_000
"""A share is so many of these: hundredths of a percent."""
SLICES: Final = 16
RUNNING: Final = "running"
HELD: Final = "held"
release_steps_max: Final = 10
"""Shares that a release goes through."""
release_s_max: Final = 30 * 86_400.0
"""Then it ends: the label stays with the new version if that has all starts, and else goes back."""
_DURATION_BITS: Final = 5  # of milliseconds: a duration is kept as at most a sixteenth longer


class OutcomeTally(Struct, array_like=True):
    """Executions of one version. Each counts once, as what was known of it first."""

    good: int = 0
    failed: int = 0
    dead_letters: int = 0
    terminated: int = 0
    slow: int = 0
    under_way: int = 0  # not judged yet; slices leave it 0
    took: dict[int, int] = {}  # active time in milliseconds -> number of completed executions
    refused: int = 0  # starts, for inputs that the old version would take

    @property
    def bad(self) -> int:
        """For any reason."""
        return self.failed + self.dead_letters + self.terminated + self.slow + self.refused

    @property
    def judged(self) -> int:
        """Good or bad."""
        return self.good + self.bad

    def add_duration(self, seconds: float) -> None:
        """One more duration. Whole numbers only: replicas have to round alike."""
        ms = int(seconds * 1000)
        ms |= (1 << ms.bit_length()) - 1 >> _DURATION_BITS
        self.took[ms] = self.took.get(ms, 0) + 1

    def add_outcome(self, status: str, took_s: float, slow_s: float) -> None:
        """One more has ended. One that was cancelled in time says nothing of its version."""
        if status == "failed":
            self.failed += 1
        elif status == "terminated":
            self.terminated += 1
        elif 0 < slow_s < took_s:
            self.slow += 1
        elif status == "completed":
            self.good += 1


def sum_tallies(tallies: Iterable[OutcomeTally]) -> OutcomeTally:
    """All of them as one."""
    total = OutcomeTally()
    for each in tallies:
        total.good += each.good
        total.failed += each.failed
        total.dead_letters += each.dead_letters
        total.terminated += each.terminated
        total.slow += each.slow
        total.refused += each.refused
        total.under_way += each.under_way
        for ms, count in each.took.items():
            total.took[ms] = total.took.get(ms, 0) + count
    return total


class ReleaseTerms(Struct, array_like=True, frozen=True):
    """How a version is released."""

    shares: tuple[int, ...]  # of DRAWS, ascending, the last is all of them
    every_s: float
    judged_min: int
    by_key: str = ""  # an input that shares are drawn from; "": the execution's id


class CanaryRelease(Struct, array_like=True, frozen=True):
    """A label on its way from one version to another. A part of its workflow's row: it belongs to the tenant."""

    number: int  # of the move that began it
    label: str
    old: int
    new: int
    terms: ReleaseTerms
    began_at: float
    by: str
    reason: str
    earlier: OutcomeTally  # executions of `old` from before
    since: float  # of the present step
    slow_s: float = 0.0  # a longer active time is bad; 0: not known
    step: int = 0
    status: str = RUNNING  # | HELD | completed | turned_back | rolled_back | expired | gave_way
    ended_at: float = 0.0
    outcome: str = ""
    counted: tuple[OutcomeTally, OutcomeTally] | None = None  # of `old` and `new`, once it has ended
    has_promise: bool = False
    """Level 18, as the next. It tries suggestions: it gives way to whoever else moves `live` or begins a release."""
    vouched: int = 0
    """With a promise: so many of its steps the tables have let pass. The last one needs none."""

    @property
    def share(self) -> int:
        """Of the new version."""
        return self.terms.shares[self.step]


class ReleaseCounts(Struct, array_like=True):
    """What the executions of one slice have shown in a release. It belongs to that slice."""

    old: OutcomeTally
    new: OutcomeTally
    refused: tuple[str, ...] = ()  # the last starts that count as that: a sender may try again and again


CountsKey = tuple[str, int, int]  # (workflow, number of the release, slice)

COUNTS: Final = Table(
    "release_counts",
    "workflow TEXT, number INTEGER, slice INTEGER, row BLOB",
    Rows[CountsKey, ReleaseCounts],
    home="slice",
    at="release_counts",
)
