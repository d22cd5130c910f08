"""Buffers the accesses of a node's steps until they are reported. Pure: the time is passed in.

New accesses are reported immediately, and repeats in periodic batches. A step that generates resource names gets a
limited number of entries until the next reset, and the rest share one count.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Final, NamedTuple

from node.authorization.step_evaluator import StepAction
from node.features.access.egress_log.state import (
    OTHERS,
    name_chars_max,
    observations_max,
    resources_max,
    step_resources_max,
    workflow_resources_max,
)

RESET_INTERVAL_S: Final = 3600.0
"""The interval at which a node forgets which accesses it has already reported."""


class EgressKey(NamedTuple):
    """The fields by which accesses are counted separately."""

    tenant: str
    workflow: str
    step: str
    action: StepAction
    is_refused: bool
    thing: str


@dataclass(slots=True)
class EgressStats:
    """An access count, with the details of the latest access."""

    count: int
    at: float
    rules: tuple[str, ...]
    problem: str
    execution_id: str


class EgressBuffer:
    """Holds the accesses that are not yet reported to the leader."""

    def __init__(self) -> None:
        self._known: set[EgressKey] = set()
        # Known keys per workflow, and per step and action.
        self._counts: Counter[tuple[object, ...]] = Counter()
        self._since = float("-inf")
        self._new: dict[EgressKey, EgressStats] = {}
        self._repeats: dict[EgressKey, EgressStats] = {}

    def knows(self, key: EgressKey) -> bool:
        """Return whether this access was seen since the last reset."""
        return key in self._known

    def add(self, key: EgressKey, stats: EgressStats) -> bool:
        """Add an access. Return whether it is new and gets its own row."""
        if stats.at - self._since > RESET_INTERVAL_S or len(self._known) >= resources_max:
            self._since = stats.at
            self._known.clear()
            self._counts.clear()
        if key not in self._known:
            key = self._within_limits(key)
        is_new = key not in self._known
        if is_new:
            self._known.add(key)
            self._counts.update((key[:2], key[:5]))
        self._merge(key, stats, self._new if is_new or key in self._new else self._repeats)
        return is_new and key.thing != OTHERS

    def _within_limits(self, key: EgressKey) -> EgressKey:
        if self._counts[key[:2]] >= workflow_resources_max or len(key.step) > name_chars_max:
            return key._replace(step=OTHERS, thing=OTHERS)
        if self._counts[key[:5]] >= step_resources_max or len(key.thing) > name_chars_max:
            return key._replace(thing=OTHERS)
        return key

    @staticmethod
    def _merge(key: EgressKey, stats: EgressStats, into: dict[EgressKey, EgressStats]) -> None:
        known = into.get(key)
        if known is not None:
            last = stats if stats.at >= known.at else known
            into[key] = EgressStats(
                known.count + stats.count, last.at, last.rules, last.problem, last.execution_id
            )
        elif len(into) < resources_max:  # Only fills up after hours without a leader.
            into[key] = stats

    def make_due(self) -> None:
        """Make the buffered repeats due for reporting."""
        repeats, self._repeats = self._repeats, {}
        self.requeue(repeats)

    def take(self) -> dict[EgressKey, EgressStats]:
        """Remove and return as many due accesses as fit into one command."""
        return {key: self._new.pop(key) for key in list(self._new)[:observations_max]}

    def requeue(self, batch: dict[EgressKey, EgressStats]) -> None:
        """Queue accesses for the next report, for example after a failed one."""
        for key, stats in batch.items():
            self._merge(key, stats, self._new)

    @property
    def has_due(self) -> bool:
        """Whether any access is due for reporting."""
        return bool(self._new)
