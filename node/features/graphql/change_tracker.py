"""What one node knows of where things change, while it has subscribers: it asks the leader five times a second. By that
most subscriptions are known to have no news without a question of their own."""

from __future__ import annotations

from typing import Final

from node.features.graphql.queries import ChangeSummary, RunningFingerprint

POLL_INTERVAL_S: Final = 0.2
POLLS_PER_BEAT: Final = 5
"""What the log does not have is looked at once in so many."""
_AREAS_MAX: Final = 10_000  # then they are forgotten, and each subscription asks once

RunningSet = frozenset[RunningFingerprint]
NOTHING_RUNS: Final[RunningSet] = frozenset()


class ChangeTracker:
    """Owner of that knowledge. No I/O: it is given what the leader has answered."""

    def __init__(self) -> None:
        self.log_index: int | None = None
        self.running = NOTHING_RUNS
        self._polls = 0
        self._known_after = 0
        self._changed: dict[tuple[str, str, str | None], int] = {}
        """(kind, tenant, workflow or any) -> an index from which on it has not changed."""
        self._moved: dict[RunningSet, RunningSet] = {}

    @property
    def beat(self) -> int:
        """Counts seconds, about."""
        return self._polls // POLLS_PER_BEAT

    @property
    def next_poll_starts_beat(self) -> bool:
        """Does the next look?"""
        return self.log_index is None or (self._polls + 1) % POLLS_PER_BEAT == 0

    def update(self, summary: ChangeSummary) -> None:
        """The answer to `LookAround(place)`."""
        self._polls += 1
        self.log_index = summary.log_index
        if summary.areas is None or len(self._changed) > _AREAS_MAX:
            self._known_after, self._changed = summary.log_index, {}
        for kind, tenant, workflow in summary.areas or ():
            self._changed[kind, tenant, workflow] = self._changed[kind, tenant, None] = summary.log_index
        if summary.running is not None:
            self._moved = {}
            if (running := frozenset(summary.running)) != self.running:
                self.running = running

    def may_have_changed(self, after: int, kinds: tuple[str, ...], tenant: str, workflow: str | None) -> bool:
        """Between this entry and `place`."""
        if self.log_index is None or after >= self.log_index or not kinds:
            return False
        return after < self._known_after or any(
            self._changed.get((kind, tenant, workflow), 0) > after for kind in kinds
        )

    def running_changes(
        self, seen: RunningSet, tenant: str, workflow: str | None
    ) -> list[RunningFingerprint]:
        """What has begun or ceased to run since `running` was that."""
        if seen is self.running:
            return []
        if seen not in self._moved:
            self._moved[seen] = seen ^ self.running
        return sorted(each for each in self._moved[seen] if each[1] == tenant and workflow in (None, each[2]))
