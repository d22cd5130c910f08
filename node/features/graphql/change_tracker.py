"""Tracks which tenants and workflows have changed, while a node has subscribers.

The node polls the leader five times a second. This shows that most subscriptions have no changes, without a query for
each.
"""

from __future__ import annotations

from typing import Final

from node.features.graphql.queries import ChangeSummary, RunningFingerprint

POLL_INTERVAL_S: Final = 0.2
POLLS_PER_BEAT: Final = 5
"""The number of polls in a *beat*. State that is not in the log is read once per beat."""
_AREAS_MAX: Final = 10_000  # Beyond this, the tracker resets, and each subscription queries the leader once.

RunningSet = frozenset[RunningFingerprint]
NOTHING_RUNS: Final[RunningSet] = frozenset()


class ChangeTracker:
    """Accumulates the leader's responses to `PollChanges`. It does no I/O."""

    def __init__(self) -> None:
        self.log_index: int | None = None
        self.running = NOTHING_RUNS
        self._polls = 0
        self._known_after = 0
        self._changed: dict[tuple[str, str, str | None], int] = {}
        """Maps (kind, tenant, workflow or None for any) to a log index after which it has not changed."""
        self._moved: dict[RunningSet, RunningSet] = {}

    @property
    def beat(self) -> int:
        """A counter that advances about once a second."""
        return self._polls // POLLS_PER_BEAT

    @property
    def next_poll_starts_beat(self) -> bool:
        """Whether the next poll is the first of a beat."""
        return self.log_index is None or (self._polls + 1) % POLLS_PER_BEAT == 0

    def update(self, summary: ChangeSummary) -> None:
        """Apply the response to `PollChanges(log_index)`."""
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
        """Return whether anything that matches may have changed between the entry `after` and `log_index`."""
        if self.log_index is None or after >= self.log_index or not kinds:
            return False
        return after < self._known_after or any(
            self._changed.get((kind, tenant, workflow), 0) > after for kind in kinds
        )

    def running_changes(
        self, seen: RunningSet, tenant: str, workflow: str | None
    ) -> list[RunningFingerprint]:
        """Return the entries that were added to or removed from `running` since it was `seen`."""
        if seen is self.running:
            return []
        if seen not in self._moved:
            self._moved[seen] = seen ^ self.running
        return sorted(each for each in self._moved[seen] if each[1] == tenant and workflow in (None, each[2]))
