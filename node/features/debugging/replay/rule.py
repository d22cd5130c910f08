"""The run rule for one isolated execution. The replay responds to its lookups in the tables that executions share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

from node.coordinator.run.apply import BatchTransition
from node.coordinator.run.recordings.recorded_events import LookupKind
from node.coordinator.run.recordings.recorder import Recorder
from node.coordinator.run.sagas.restarts import end_before_restart
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.effects import CommandResponse, Effects
from node.coordinator.state.executions.execution import Attempt, Execution, Gate, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import State

_FORCE_LOOKUPS: Final[dict[tuple[int, int, tuple[int, ...]], list[Any]]] = {(0, 0, ()): []}
"""A dummy value for `Recorder.answers`. While that is not empty, the rule skips none of its lookups."""


class SharedTables(Protocol):
    """Replaces the tables that executions share."""

    def answer(self, about: LookupKind, segment: int, path: tuple[int, ...]) -> Any:
        """Return the response to a lookup. See `LookupKind` for the kinds."""


class _IsolatedRecorder(Recorder):
    """Takes the result of each lookup from the replacement tables."""

    __slots__ = ("_tables",)

    def __init__(self, tables: SharedTables, state: State, fx: Effects, now: float) -> None:
        super().__init__(state, fx, now)
        self._tables = tables
        self.answers = _FORCE_LOOKUPS

    def record_lookup(
        self, kind: LookupKind, result: Any, x: Execution, scope: Scope, attempt: Attempt
    ) -> Any:
        return super().record_lookup(
            kind, self._tables.answer(kind, attempt.segment, scope.path), x, scope, attempt
        )


class IsolatedTransition(BatchTransition):
    """The transition that applies one batch of a replay."""

    __slots__ = ()

    def __init__(self, tables: SharedTables, state: State, fx: Effects, now: float, chance: float) -> None:
        super().__init__(state, fx, now, chance)
        self.recorder = _IsolatedRecorder(tables, state, fx, now)

    def read_external(  # type: ignore[override]
        self,
        about: LookupKind,
        ask: Callable[..., Any],
        x: Execution,
        scope: Scope,
        attempt: Attempt,
        *more: Any,
    ) -> Any:
        return self.recorder.record_lookup(about, None, x, scope, attempt)

    def queue_again(self, x: Execution, program: Program) -> None:
        """Let a retried execution wait until the recording shows that it was admitted."""
        x.gate = Gate.SLOT
        x.parked += 1

    def restart(self, x: Execution, program: Program) -> None:
        """End the execution without a successor, which has a recording of its own."""
        end_before_restart(self, x)

    def settle_slots(self) -> None:
        """Do nothing: the recording determines which steps get a slot and which are rejected."""


class CallbackCommand(InternalCommand, frozen=True, tag=0):
    """Runs a cluster action that has no command of its own. It is never written to a log or recording."""

    what: Callable[[Transition], object]

    def apply(self, t: Transition) -> CommandResponse:
        return self.what(t)
