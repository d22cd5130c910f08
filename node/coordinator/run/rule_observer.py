"""The interface through which time travel follows what the rules do while it plays a recording."""

from __future__ import annotations

from typing import Protocol

from node.coordinator.state.executions.execution import Attempt, Scope, SegmentPhase
from node.coordinator.state.executions.program import Program
from node.language.messages import Spawn


class RuleObserver(Protocol):
    """Receives the intermediate results of a `Transition`, which the state does not retain. It must change nothing."""

    def segment_opening(self, program: Program, scope: Scope, segment: int) -> None:
        """Observe a segment that is about to get its first attempt."""

    def segment_closing(self, program: Program, scope: Scope, segment: int, phase: SegmentPhase) -> None:
        """Observe a segment that is about to get its final phase."""

    def branches_chosen(self, scope: Scope, segment: int, live: frozenset[int], by_default: bool) -> None:
        """Observe the live edges of a resolved segment. See `propagate_resolution`."""

    def loop_starting(self, scope: Scope, attempt: Attempt, spawn: Spawn) -> None:
        """Observe the items that a loop is about to run."""

    def scope_reopening(self, scope: Scope) -> None:
        """Observe a scope that is about to continue from its saved progress."""

    def attempt_input_set(self, scope: Scope, attempt: Attempt) -> None:
        """Observe `attempt.edited` after a redrive, or after a fork has inherited it."""

    def step_input_edited(self, scope: Scope, step: str, value: bytes) -> None:
        """Observe the input that a user has given to a paused step."""
