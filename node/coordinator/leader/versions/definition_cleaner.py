"""Drops the definitions that no workflow or execution refers to any more."""

from __future__ import annotations

from node.coordinator.clock import ClusterClock
from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.proposer import Proposer
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings


class DefinitionCleaner:
    """Tracks how long each definition has been idle, and which ones are about to be dropped."""

    def __init__(
        self,
        *,
        replica: Replica,
        settings: Settings,
        cluster_clock: ClusterClock,
        leadership: Leadership,
        proposer: Proposer,
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._cluster_clock = cluster_clock
        self._leadership = leadership
        self._proposer = proposer
        self._idle_since: dict[bytes, float] = {}  # When each definition became unreferenced.
        self._dropping: set[bytes] = set()
        self._definitions_seen = 0  # The number left after the last cleanup.

    def clear(self) -> None:
        """Reset the cleaner after a leadership change."""
        self._idle_since.clear()
        self._dropping.clear()
        self._definitions_seen = 0

    def has_definition(self, plan: bytes) -> bool:
        """Return whether a start can rely on the definition still being in the state when it is applied."""
        return plan in self._replica.state.definitions and plan not in self._dropping

    def has_many_new_definitions(self) -> bool:
        """Return whether enough definitions were added since the last cleanup to justify another.

        A new leader counts all definitions as new, because it may inherit far too many.
        """
        more = len(self._replica.state.definitions) - len(self._dropping) - self._definitions_seen
        return self._leadership.is_leading and more > self._settings.definitions_idle_max // 2

    def drop_idle_definitions(self, *, drops_all: bool = False) -> None:
        """Propose to drop definitions that have been unreferenced for `definition_keep_s`, or for any time.

        If more than `definitions_idle_max` others are idle, the oldest of those are dropped too.
        """
        if not self._leadership.is_leading:
            return
        now = self._cluster_clock.now()
        old: list[bytes] = []
        for plan, definition in self._replica.state.definitions.items():
            if definition.references or plan in self._dropping:
                self._idle_since.pop(plan, None)
            elif drops_all or now - self._idle_since.setdefault(plan, now) > self._settings.definition_keep_s:
                old.append(plan)
        idle = sorted(self._idle_since.keys() - old, key=lambda plan: (self._idle_since[plan], plan))
        old += idle[: max(len(idle) - self._settings.definitions_idle_max, 0)]
        for plan in old:
            self._idle_since.pop(plan, None)
        self._dropping.update(old)
        self._definitions_seen = len(self._replica.state.definitions) - len(self._dropping)
        if old:
            self._proposer.submit(c.DropDefinitions(old))

    def on_drop_applied(self, command: c.DropDefinitions) -> None:
        """Forget a proposed drop once it is applied."""
        self._dropping.difference_update(command.plans)
