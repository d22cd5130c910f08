"""What the steps of a node have reached for, until the leader is told. Pure: time is an argument.

What is new is told at once, repetitions now and then in one go. A step that makes names up has only so many new ones
until the node begins again; the rest is one number.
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
"""So often a node forgets what it has told."""


class EgressKey(NamedTuple):
    """What is counted apart."""

    tenant: str
    workflow: str
    step: str
    action: StepAction
    is_refused: bool
    thing: str


@dataclass(slots=True)
class EgressStats:
    """How often, and of the last time."""

    count: int
    at: float
    rules: tuple[str, ...]
    problem: str
    execution_id: str


class EgressBuffer:
    """Owner of what is not told yet."""

    def __init__(self) -> None:
        self._known: set[EgressKey] = set()
        self._counts: Counter[tuple[object, ...]] = Counter()  # of these: by workflow, and by step and action
        self._since = float("-inf")
        self._new: dict[EgressKey, EgressStats] = {}
        self._repeats: dict[EgressKey, EgressStats] = {}

    def knows(self, key: EgressKey) -> bool:
        """Has it come by of late?"""
        return key in self._known

    def add(self, key: EgressKey, stats: EgressStats) -> bool:
        """Is it new, and has a row of its own?"""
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
        elif len(into) < resources_max:  # else nobody has led for hours
            into[key] = stats

    def make_due(self) -> None:
        """Repetitions are to be told, too."""
        repeats, self._repeats = self._repeats, {}
        self.requeue(repeats)

    def take(self) -> dict[EgressKey, EgressStats]:
        """What is due, as much as goes into one command."""
        return {key: self._new.pop(key) for key in list(self._new)[:observations_max]}

    def requeue(self, batch: dict[EgressKey, EgressStats]) -> None:
        """It could not be told."""
        for key, stats in batch.items():
            self._merge(key, stats, self._new)

    @property
    def has_due(self) -> bool:
        """Is there something to take?"""
        return bool(self._new)
