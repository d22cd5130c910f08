"""What one node knows of where things change, while it has subscribers: it asks the leader five times a second. By that
most subscriptions are known to have no news without a question of their own."""

from __future__ import annotations

from typing import Final

from node.features.graphql.questions import Look, Running

LOOK_S: Final = 0.2
LOOKS_PER_BEAT: Final = 5
"""What the log does not have is looked at once in so many."""
_AREAS_MAX: Final = 10_000  # then they are forgotten, and each subscription asks once

RunningSet = frozenset[Running]
NOTHING_RUNS: Final[RunningSet] = frozenset()


class Watch:
    """Owner of that knowledge. No I/O: it is given what the leader has answered."""

    def __init__(self) -> None:
        self.place: int | None = None
        self.running = NOTHING_RUNS
        self._looks = 0
        self._known_after = 0
        self._changed: dict[tuple[str, str, str | None], int] = {}
        """(kind, tenant, workflow or any) -> an index from which on it has not changed."""
        self._moved: dict[RunningSet, RunningSet] = {}

    @property
    def beat(self) -> int:
        """Counts seconds, about."""
        return self._looks // LOOKS_PER_BEAT

    @property
    def begins_beat(self) -> bool:
        """Does the next look?"""
        return self.place is None or (self._looks + 1) % LOOKS_PER_BEAT == 0

    def take(self, look: Look) -> None:
        """The answer to `LookAround(place)`."""
        self._looks += 1
        self.place = look.place
        if look.areas is None or len(self._changed) > _AREAS_MAX:
            self._known_after, self._changed = look.place, {}
        for kind, tenant, workflow in look.areas or ():
            self._changed[kind, tenant, workflow] = self._changed[kind, tenant, None] = look.place
        if look.running is not None:
            self._moved = {}
            if (running := frozenset(look.running)) != self.running:
                self.running = running

    def may_have_changed(self, after: int, kinds: tuple[str, ...], tenant: str, workflow: str | None) -> bool:
        """Between this entry and `place`."""
        if self.place is None or after >= self.place or not kinds:
            return False
        return after < self._known_after or any(
            self._changed.get((kind, tenant, workflow), 0) > after for kind in kinds
        )

    def moved(self, seen: RunningSet, tenant: str, workflow: str | None) -> list[Running]:
        """What has begun or ceased to run since `running` was that."""
        if seen is self.running:
            return []
        if seen not in self._moved:
            self._moved[seen] = seen ^ self.running
        return sorted(each for each in self._moved[seen] if each[1] == tenant and workflow in (None, each[2]))
