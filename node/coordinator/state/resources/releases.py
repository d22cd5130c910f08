"""The stored form of `StoredWorkflow.release`. The rules that change it are in node/features/workflows/releases.

Field order is the on-disk format.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

SHARE_SCALE: Final = 10_000
"""The value of a 100% share. Shares are in hundredths of a percent."""
RUNNING: Final = "running"
HELD: Final = "held"
_DURATION_BITS: Final = 5  # significant bits; a duration is rounded up by at most 1/16


class OutcomeTally(Struct, array_like=True):
    """The outcomes of one version's executions. Each execution counts once, with its first known outcome."""

    good: int = 0
    failed: int = 0
    dead_letters: int = 0
    terminated: int = 0
    slow: int = 0
    under_way: int = 0  # not evaluated yet; always 0 in a slice's row
    took: dict[int, int] = {}  # active time in milliseconds -> number of completed executions
    refused: int = 0  # starts rejected for inputs that the old version accepts

    @property
    def bad(self) -> int:
        """The number of bad outcomes of any kind."""
        return self.failed + self.dead_letters + self.terminated + self.slow + self.refused

    @property
    def judged(self) -> int:
        """The number of good and bad outcomes together."""
        return self.good + self.bad

    def add_duration(self, seconds: float) -> None:
        """Add a duration to the histogram. It uses only integers, so that all replicas round identically."""
        ms = int(seconds * 1000)
        ms |= (1 << ms.bit_length()) - 1 >> _DURATION_BITS
        self.took[ms] = self.took.get(ms, 0) + 1

    def add_outcome(self, status: str, took_s: float, slow_s: float) -> None:
        """Count an ended execution. One that was cancelled before it became slow is ignored."""
        if status == "failed":
            self.failed += 1
        elif status == "terminated":
            self.terminated += 1
        elif 0 < slow_s < took_s:
            self.slow += 1
        elif status == "completed":
            self.good += 1


class ReleaseTerms(Struct, array_like=True, frozen=True):
    """The settings of a canary release."""

    shares: tuple[int, ...]  # out of `SHARE_SCALE`, ascending; the last is 100%
    every_s: float
    judged_min: int
    by_key: str = ""  # the input that selects the version; "": the execution's id


class CanaryRelease(Struct, array_like=True, frozen=True):
    """The gradual move of a label from one version to another. It is stored in the tenant's workflow row."""

    number: int  # number of the label move that started it
    label: str
    old: int
    new: int
    terms: ReleaseTerms
    began_at: float
    by: str
    reason: str
    earlier: OutcomeTally  # baseline: executions of `old` before the release
    since: float  # start of the current step
    slow_s: float = 0.0  # a longer active time is bad; 0: not known
    step: int = 0
    status: str = RUNNING  # | HELD | completed | turned_back | rolled_back | expired | gave_way
    ended_at: float = 0.0
    outcome: str = ""
    counted: tuple[OutcomeTally, OutcomeTally] | None = None  # of `old` and `new`, once it has ended
    has_promise: bool = False
    """Whether the release is an optimizer experiment.

    An experiment ends when anyone else moves `live` or starts a release.
    """
    vouched: int = 0
    """The number of an experiment's steps that analytics has approved. The last step needs no approval."""

    @property
    def share(self) -> int:
        """The current share of the new version."""
        return self.terms.shares[self.step]
