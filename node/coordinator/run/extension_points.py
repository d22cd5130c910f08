"""The points at which features extend the rules of the state machine.

Every method runs inside `apply` on every replica, so it must be deterministic. The registry is in
state/extensions.py.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Any, ClassVar

from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.extensions import Extension
from node.coordinator.state.resources.workflows import StoredVersion, StoredWorkflow
from node.coordinator.state.state import State
from node.coordinator.state.timers import TimerSet
from node.language.messages import StepError, Wait
from thaiyyal.api.workflows.names import VersionPin


class StartAdmission(Extension, ABC):
    """Refuses or delays new executions and forks. Children are exempt, so that running work can finish."""

    @abstractmethod
    def is_idle(self, state: State) -> bool:
        """Return whether every start is certain to pass. The other methods may then be skipped."""

    def refusal(self, t: Transition, tenant: str, workflow_id: str, priority: int) -> CommandRefused | None:
        """Return the refusal of a start, or None. A trigger's start is never refused, as nobody would retry it."""
        return None

    def delay(self, t: Transition, x: Execution) -> bool:
        """Call `wait_at_gate` and return True to delay an accepted execution. `pass_gate` later continues it."""
        return False

    def gate_left(self, t: Transition, x: Execution) -> None:
        """Handle an execution that stops waiting at `x.gate`, because it passes or ends."""


class VersionRouter(Extension, ABC):
    """Splits the starts of a label between two versions. Each start gets a *draw*, by which `resolve` picks one."""

    @abstractmethod
    def routing_key(self, workflow: StoredWorkflow, pin: VersionPin) -> str | None:
        """Return the expression that determines the draw, "" for the execution's id, or None if nothing is split."""

    @abstractmethod
    def started(self, t: Transition, x: Execution) -> None:
        """Handle an execution that was accepted under `x.label`, while the starts of any workflow are split."""

    @abstractmethod
    def alternative(
        self, key: str, workflow: StoredWorkflow, pin: VersionPin, version: int | None, start: str
    ) -> tuple[StoredVersion, Command] | None:
        """Return another version for a start whose inputs `version` has rejected, or None.

        The leader proposes the command if that version would have accepted them. `start` identifies the request.
        """

    @abstractmethod
    def registration_conflict(self, workflow_id: str, workflow: StoredWorkflow) -> str:
        """Return why a registration may not move the label `live` now, or ""."""

    @abstractmethod
    def live_moving(self, t: Transition, key: str, workflow: StoredWorkflow, version: int, by: str) -> None:
        """Handle a registration that is about to move the label `live` to another version."""


class RestartRouter(Extension, ABC):
    """Lets a restart continue on another version. In-process engines do not call it, because they have no leader."""

    @abstractmethod
    def successor_accepted(self, t: Transition, x: Execution, successor: Execution) -> None:
        """Handle the successor of `x`, which is on the same version and has not opened its first steps yet."""


class AttemptPause(Extension, ABC):
    """Pauses an attempt before one of its steps, when a runner reports a wait of the kind `wait_kind`.

    The attempt is then in `stage`, and `Attempt.stop` names the step and the causes.
    """

    wait_kind: ClassVar[str]
    stage: ClassVar[Stage]

    @abstractmethod
    def report_problem(self, program: Program, attempt: Attempt, wait: Wait) -> str | None:
        """Return why a runner's report is invalid, or None."""

    @abstractmethod
    def reported(
        self, t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, wait: Wait
    ) -> None:
        """Park the attempt, or make it ready again."""

    @abstractmethod
    def restore(
        self,
        t: Transition,
        x: Execution,
        program: Program,
        scope: Scope,
        attempt: Attempt,
        step: str,
        by: tuple[str, ...],
    ) -> None:
        """Pause an attempt again for the causes `by`, after its execution has migrated to another version."""

    @abstractmethod
    def skip(
        self,
        t: Transition,
        x: Execution,
        program: Program,
        scope: Scope,
        attempt: Attempt,
        result: bytes,
        details: dict[str, Any],
    ) -> None:
        """Continue the attempt with a result for the paused step. `details` go into the history."""

    @abstractmethod
    def ended(self, t: Transition, x: Execution, scope: Scope, attempt: Attempt) -> None:
        """Handle an attempt that leaves `stage`, whether it continues or ends."""

    @abstractmethod
    def suspends_timeout(self, state: State, x: Execution) -> bool:
        """Return whether a paused attempt still suspends the execution's timeout."""


def pause_in(state: State, stage: int) -> AttemptPause:
    """Return the extension that has paused the attempts in this stage."""
    return next(each for each in state.extensions[AttemptPause] if each.stage == stage)


class EndObserver(Extension):
    """Observes the outcomes of executions."""

    def execution_ended(self, t: Transition, x: Execution) -> None:
        """Observe an execution that has its terminal status, before its parent or trigger is notified."""

    def dead_letter_created(self, t: Transition, x: Execution) -> None:
        """Observe an execution whose step has failed permanently, and waits in the dead-letter queue."""

    def paused_by_bug(self, t: Transition, x: Execution, error: StepError) -> None:
        """Observe an execution that a bug in its function has paused, instead of failing it."""

    def outcome_biased(self, t: Transition, x: Execution) -> None:
        """Observe an execution whose outcome says nothing about its version, because it is delayed or migrates."""


def report_biased_outcome(t: Transition, x: Execution) -> None:
    """Call `EndObserver.outcome_biased`. Call this before the execution's version changes."""
    for observer in t.state.extensions[EndObserver]:
        observer.outcome_biased(t, x)


class TimerOwner(Extension, ABC):
    """Owns the timers whose `TimerKey.segment` is `segment`, an unused negative number.

    A feature that decides on the leader, and not inside `apply`, uses `ROW_TIMER` instead.
    """

    segment: ClassVar[int]

    @abstractmethod
    def timers(self, state: State) -> Iterable[TimerSet]:
        """Return the timers that a new leader must set."""

    @abstractmethod
    def tenant_of(self, id: str) -> str:
        """Return the tenant that the timer with this `TimerKey.id` belongs to."""

    @abstractmethod
    def fire(self, t: Transition, id: str) -> None:
        """Handle the timer with this `TimerKey.id`. It may be outdated, or fire more than once."""


class MemberAdmission(Extension, ABC):
    """Refuses nodes that join the cluster or report to its leader."""

    @abstractmethod
    def check_member(self, state: State, member: ClusterMember) -> None:
        """Raise `Refusal` with the code `SITE_REFUSED` if the node cannot be a member with these options."""
