"""The interface of trigger tables: feature tables, such as schedules, whose rows start executions.

An execution records its trigger in a `TriggerOrigin`, and the trigger is notified when it ends. Before its first step,
it needs its *turn*, which is one of the trigger's slots, and then waits for the trigger's dependencies (admission.py).
`State.runs` has the live executions of each trigger.
"""

from __future__ import annotations

from typing import Any, NamedTuple, cast

from msgspec import Struct

from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows
from node.language.messages import StepError


class TriggerStart(Struct, frozen=True):
    """The fields of a `Start` command that its trigger needs in order to decide on it."""

    id: str
    tenant: str
    claim: bytes
    refused: str
    joins: str = ""  # "joined" or "signalled" if it creates no execution. `id` is then the existing one.
    obstacle: CommandRefused | None = None  # Why its business key does not allow it.
    acts_now: bool = False  # It signals or replaces an execution, which a paused trigger cannot postpone.


class TriggerText(NamedTuple):
    """Describes a trigger in the explanations of `why` and `doctor`."""

    title: str  # such as "webhook orders"
    how_to_raise_limit: str = ""


class PausedTrigger(NamedTuple):
    """Describes a trigger that starts nothing because it is paused."""

    tenant: str
    name: str
    workflow: str
    text: str
    to_change: str
    is_automatic: bool  # The cluster paused it, not a person.


class TriggerOwner(NamedTuple):
    """Describes a user on whose behalf a trigger starts a workflow."""

    tenant: str
    workflow: str
    subject: str
    title: str  # such as "webhook orders"
    how_to_take_over: str


class TriggerRows[K, R](Rows[K, R]):
    """A table whose rows start executions. Everything here is part of `apply`."""

    __slots__ = ()

    def owner(self, tenant: str, name: str) -> str:
        """Return the user on whose behalf the row starts executions, or "" if there is none."""
        return ""

    def claim(
        self, t: Transition, start: TriggerStart, starter: TriggerOrigin, full: str
    ) -> TriggerOrigin | CommandRefused:
        """Decide whether a start goes ahead, and record the decision. Return the execution's `TriggerOrigin`, or a
        refusal.

        A refusal with the code `skipped` is also a recorded decision; any other changes nothing. `full` is the reason
        that the workflow accepts no execution now, if there is one.
        """
        raise NotImplementedError

    def accepted(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Handle the execution that was created after a successful `claim`. It does not have its turn yet."""
        raise NotImplementedError

    def joined(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Handle a start that has joined the execution `x` after a successful `claim`. No `ended` follows for it."""

    def restarted(self, t: Transition, x: Execution, successor: Execution, starter: TriggerOrigin) -> None:
        """Handle an execution that continues as `successor`. Only the last one of such a chain reaches `ended`."""

    def why_not_retried(self, state: State, x: Execution, starter: TriggerOrigin) -> str:
        """Return why an ended execution must not run again, or "" if it may."""
        return ""

    def retried(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Handle an ended execution that runs again. Another `ended` follows."""

    def waits_for(self, state: State, x: Execution, starter: TriggerOrigin) -> str:
        """Describe what an execution that has its turn still waits for, or return "" if it can start."""
        raise NotImplementedError

    def wait_needs_action(self, state: State, x: Execution, starter: TriggerOrigin) -> bool:
        """Return whether the wait that `waits_for` describes lasts until somebody acts."""
        return False

    def describe(self, tenant: str, name: str) -> TriggerText:
        """Return the wording for a trigger, which may have been deleted."""
        return TriggerText(f"trigger {name}")

    def paused_trigger(self, state: State, key: K) -> PausedTrigger | None:
        """Return a description of the trigger if it exists and is paused."""
        return None

    def trigger_owners(self, state: State, key: K) -> list[TriggerOwner]:
        """Return every user on whose behalf the trigger starts executions now."""
        return []

    def paused(self, t: Transition, x: Execution, starter: TriggerOrigin, error: StepError) -> None:
        """Handle a run that a bug in its function has paused."""

    def late(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Handle an execution that has not ended by its `late` time."""
        raise NotImplementedError

    def ended(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Handle an execution that has ended."""
        raise NotImplementedError


def trigger_rows_of(state: State, starter: TriggerOrigin) -> TriggerRows[Any, Any]:
    """Return the table that contains an execution's trigger."""
    return cast(TriggerRows[Any, Any], state.more[starter.table])
