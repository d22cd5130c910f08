"""The command that continues a child execution after its parent has retried the step that started it."""

from __future__ import annotations

from node.coordinator.run.lifecycle.admission import begin_again
from node.coordinator.run.lifecycle.business_keys import KEY_IN_USE, why_key_in_use
from node.coordinator.run.lifecycle.children import (
    attach,
    continue_child,
    deliver,
    deliver_outcome,
)
from node.coordinator.run.recordings.recorded_events import ChildEnded, ChildSettled
from node.coordinator.run.retries.legacy_retries import has_lost_shared_state
from node.coordinator.run.retries.loop_progress import CANNOT_CONTINUE
from node.coordinator.run.retries.retry_tracking import child_link, retried_by_person
from node.coordinator.run.retries.revival import revive, why_values_are_gone, why_writes_would_repeat
from node.coordinator.run.sagas.child_cleanup import (
    cleanup_waiting_for,
    must_be_reopened,
    reopen_child,
    report,
    report_child,
)
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.effects import CommandResponse, EndedChild
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage, decode_execution
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import is_attached, is_compensated, scope_at
from node.coordinator.state.state import State, StoredDefinition
from node.language import codec

Waiting = tuple[Execution, Program, Scope, Attempt]


class ContinueChild(InternalCommand, frozen=True, tag=43):
    """Continue a child from where it failed, or give its result to the parent if it has completed.

    If the parent's cleanup waits for the child instead, report the child's end or let it run its compensations.

    `apply` cannot read the history, so the leader sends the child's `record`. If there is none, `problem` says why, or
    is empty because the child was running again.
    """

    tenant_from = ("child.parent_id", "execution")
    child: EndedChild
    record: bytes = b""
    problem: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        if (x := _waiting_cleanup(t.state, self.child)) is not None:
            self._continue_cleanup(t, x)
            return None
        waiting = waiting_step(t.state, self.child)
        if waiting is None:
            return None
        x, _, scope, attempt = waiting
        if self.child.child_id in t.state.executions or not (self.record or self.problem):
            continue_child(t, x, scope, attempt)
            return None
        child = decode_execution(self.record) if self.record else None
        definition = t.state.definitions.get(child.plan) if child is not None else None
        if child is None:
            self._fail(t, waiting, self.problem)
        elif definition is None:
            # The definition was dropped just now, so the leader sends it again.
            continue_child(t, x, scope, attempt)
        else:
            self._continue(t, waiting, child, definition)
        return None

    def _continue_cleanup(self, t: Transition, x: Execution) -> None:
        child = decode_execution(self.record) if self.record else None
        definition = t.state.definitions.get(child.plan) if child is not None else None
        problem = self.problem
        if child is not None and must_be_reopened(x, child):
            problem = why_values_are_gone(t.state, child)
        if problem:
            report(t, x, ChildSettled(t.now, None, problem=problem))
        elif child is None or definition is None:
            t.fx.ended_children.append(self.child)
        elif must_be_reopened(x, child):
            reopen_child(t, x.id, child, definition)
        else:
            report_child(t, x, child, definition)

    def _continue(
        self, t: Transition, waiting: Waiting, child: Execution, definition: StoredDefinition
    ) -> None:
        x, program, scope, attempt = waiting
        link, limits = child_link(x, program, attempt.segment, scope.path), t.state.limits
        is_manual = link is not None and link.is_manual_retry
        if link is not None and child.saga is not None and child.saga.restarted_as:
            t.touch(x)  # The child has restarted while its parent was not live.
            link.execution_id = attempt.name = child.saga.restarted_as
            continue_child(t, x, scope, attempt)
        elif problem := why_values_are_gone(t.state, child):
            self._fail(t, waiting, problem)
        elif (
            child.status == "completed"
            or is_compensated(child)
            or (child.status == "cancelled" and not (is_manual or child.stopped_by_parent))
        ):
            deliver_outcome(t, *waiting, child, definition)
        elif child.status == "terminated":
            self._fail(t, waiting, "it was terminated")
        elif has_lost_shared_state(child, definition.program):
            self._fail(t, waiting, "it was cancelled before the upgrade, and its variables were not stored")
        elif len(child.journal) > limits.journal_max:
            self._fail(t, waiting, "its history is too long (limit journal_max)")
        elif problem := why_writes_would_repeat(t.state, child, definition.program):
            self._fail(t, waiting, problem)
        elif in_use := why_key_in_use(t.state, business_key_of(child)):
            self._deliver_error(t, waiting, KEY_IN_USE, f"it cannot be continued now, because {in_use}")
        elif text := t.state.why_no_child_fits():
            self._deliver_error(t, waiting, "limit_exceeded", text)
        else:
            revive(t, child, definition, {"parent": x.id})
            attach(t, child, x, attempt)
            if is_manual:
                retried_by_person(child)
            begin_again(t, child, definition.program)

    def _fail(self, t: Transition, waiting: Waiting, reason: str) -> None:
        text = (
            f"it cannot be continued: {reason}. A new child could repeat its writes, so none was started. Supply this "
            "step's result, or fork the execution"
        )
        self._deliver_error(t, waiting, CANNOT_CONTINUE, text)

    def _deliver_error(self, t: Transition, waiting: Waiting, code: str, message: str) -> None:
        error = {"code": code, "message": message, "node": None}
        outcome = {
            "execution_id": self.child.child_id,
            "status": "failed",
            "error": error,
            "final_output": None,
        }
        _, _, scope, attempt = waiting
        deliver(
            t, *waiting, ChildEnded(t.now, None, attempt.segment, scope.path, codec.encode(outcome), True)
        )


def needs_record(state: State, child: EndedChild) -> bool:
    """Return whether the parent still waits for a `ContinueChild` command."""
    return _waiting_cleanup(state, child) is not None or waiting_step(state, child) is not None


def _waiting_cleanup(state: State, child: EndedChild) -> Execution | None:
    """Return the parent if its cleanup waits for this child. A live child reports its end without a command."""
    if child.child_id in state.executions:
        return None
    return cleanup_waiting_for(state, child.parent_id, child.child_id)


def waiting_step(state: State, child: EndedChild) -> Waiting | None:
    """Return the parent's step if it still waits for the child to be continued."""
    x = state.executions.get(child.parent_id)
    if x is None:
        return None
    program = state.definitions[x.plan].program
    if child.step not in program.first_steps:
        return None
    segment = program.first_steps.index(child.step)
    scope = scope_at(x, program, segment, child.path)
    attempt = scope.attempts.get(segment) if scope is not None else None
    if scope is None or attempt is None or attempt.stage != Stage.CHILD or attempt.name != child.child_id:
        return None
    return (
        None if is_attached(state.executions.get(child.child_id), attempt) else (x, program, scope, attempt)
    )
