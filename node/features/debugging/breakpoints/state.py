"""The commands that add, extend and remove breakpoints, and that continue paused steps."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.interventions.operation_rules import is_repetition, remember_operation
from node.coordinator.run.retries.revival import loop_has_written
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import paused_attempts_of, scope_at, times_migrated
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.features.debugging.breakpoints.pausing import continue_from_breakpoint, timer_of
from node.features.debugging.breakpoints.table import (
    BREAKPOINTS,
    Breakpoint,
    BreakpointKey,
    breakpoint_s_max,
    breakpoints_max,
    held_executions_max,
)
from node.schema.json_fields import Count, Doc, NullIfEmpty, Schema, Timestamp, schema_name
from node.values.references import is_object


@schema_name("HeldStep")
class PausedStepView(Struct, frozen=True, array_like=True):
    """A step that is paused at a breakpoint."""

    execution_id: str
    step: str
    path: tuple[Count, ...]
    since: Timestamp


@schema_name("Breakpoint")
class BreakpointView(Struct, frozen=True, array_like=True):
    """A breakpoint as queries return it. `when` and `problem` may be "". `held` lists the longest-paused
    step first.
    """

    id: str
    workflow_id: str
    step: str
    when: Annotated[NullIfEmpty[str], Doc("The condition for pausing; null to always pause.")]
    most: Annotated[
        Count,
        Schema(maximum=held_executions_max),
        Doc("Maximum number of executions that the breakpoint pauses at a time."),
    ]
    created_at: Timestamp
    created_by: str
    expires_at: Timestamp
    problem: Annotated[
        NullIfEmpty[str],
        Doc(
            "The first error from evaluating `when`. An execution is not paused if the condition cannot be "
            "evaluated."
        ),
    ]
    held: Annotated[list[PausedStepView], Doc("The paused steps, longest paused first.")]


def view_of(state: State, key: BreakpointKey) -> BreakpointView:
    """Return the view of a breakpoint, which must exist."""
    row, held = BREAKPOINTS.of(state)[key], []
    for id, spots in BREAKPOINTS.of(state).paused_attempts.get(key, {}).items():
        x = state.executions[id]
        for segment, path in spots:
            scope = scope_at(x, state.definitions[x.plan].program, segment, path)
            assert scope is not None, "the index has what is held"
            held.append(PausedStepView(id, row.step, path, scope.attempts[segment].since))
    held.sort(key=lambda each: (each.since, each.execution_id, each.path))
    terms = row.workflow_id, row.step, row.when, row.most
    return BreakpointView(key[1], *terms, row.created_at, row.created_by, row.expires_at, row.problem, held)


def not_found_message(id: str) -> str:
    """Return the error message for a breakpoint that does not exist."""
    return f"there is no breakpoint {id[:100]!r}: it may have expired or been deleted"


class AddBreakpoint(Command, frozen=True, tag=412):
    """Adds a breakpoint and sets the times of `row`. An identical breakpoint with this ID is left unchanged."""

    tenant: str
    id: str
    row: Breakpoint
    for_s: float

    def apply(self, t: Transition) -> BreakpointView:
        rows, key, new = BREAKPOINTS.of(t.state), (self.tenant, self.id), self.row
        known = rows.get(key)
        if known is None:
            if sum([tenant == self.tenant for tenant, _ in rows]) >= breakpoints_max:
                text = f"there are already {breakpoints_max} breakpoints (limit breakpoints_max): delete one"
                raise Refusal("conflict", text)
            row = rows[key] = replace(new, created_at=t.now, expires_at=t.now + self.for_s)
            t.fx.timers.append(timer_of(key, row.expires_at))
        elif _settings(known) != _settings(new):
            raise Refusal(
                "conflict", "this idempotency key was already used for a different breakpoint: use a new key"
            )
        return view_of(t.state, key)

    def audit_description(self) -> AuditDescription:
        row = self.row
        return AuditDescription(
            "addBreakpoint", self.id, f"{row.workflow_id} step {row.step}{_data_classes_note(row)}"
        )


class ExtendBreakpoint(Command, frozen=True, tag=413):
    """Extends a breakpoint to at least `for_s` from now, up to a day after its creation.

    Its condition loses access to any data class that is not in `classes`.
    """

    tenant: str
    id: str
    for_s: float
    classes: tuple[str, ...]

    def apply(self, t: Transition) -> BreakpointView:
        key = self.tenant, self.id
        row = _row(t, key)
        until = max(row.expires_at, min(t.now + self.for_s, row.created_at + breakpoint_s_max))
        classes = tuple([name for name in row.classes if name in self.classes])
        BREAKPOINTS.of(t.state)[key] = replace(row, expires_at=until, classes=classes)
        if until != row.expires_at:
            t.fx.timers_cleared.append(timer_of(key, row.expires_at))
            t.fx.timers.append(timer_of(key, until))
        return view_of(t.state, key)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("extendBreakpoint", self.id)


class RemoveBreakpoint(Command, frozen=True, tag=414):
    """Expires a breakpoint, so that its timer resumes the steps that only it pauses. Returns it with its
    paused steps.
    """

    tenant: str
    id: str
    by: str

    def apply(self, t: Transition) -> BreakpointView:
        key = self.tenant, self.id
        row, rows = _row(t, key), BREAKPOINTS.of(t.state)
        view = view_of(t.state, key)
        t.fx.timers_cleared.append(timer_of(key, row.expires_at))
        if key in rows.paused_attempts:
            rows[key] = replace(row, expires_at=t.now, removed_by=self.by)
            t.fx.timers.append(timer_of(key, t.now))
        else:
            del rows[key]
        return view

    def audit_description(self) -> AuditDescription:
        return AuditDescription("removeBreakpoint", self.id)


def _row(t: Transition, key: BreakpointKey) -> Breakpoint:
    row = BREAKPOINTS.of(t.state).get_active(key, t.now)
    if row is None:
        raise Refusal("not_found", not_found_message(key[1]))
    return row


def _settings(row: Breakpoint) -> tuple[str, str, str, int]:
    return row.workflow_id, row.step, row.when, row.most


def _data_classes_note(row: Breakpoint) -> str:
    return f", with a condition that may see {' '.join(row.classes)}" if row.classes else ""


class Continue(Command, frozen=True, tag=410):
    """Continue an execution's steps that are paused at breakpoints, optionally filtered by `step` and `path`.

    `input` replaces the input, and requires that exactly one step is selected. `key` is an idempotency key.
    """

    tenant_from = ("id", "execution")
    id: str
    step: str  # "": any
    path: tuple[int, ...] | None
    input: bytes | None
    by: str
    reason: str
    key: str
    claimed_by: str = ""
    migrations: int = 0  # `times_migrated` when `input` was validated

    def apply(self, t: Transition) -> CommandResponse:
        x = t.state.executions.get(self.id)
        if x is None:
            return CommandRefused("not_found", f"execution {self.id} is not running")
        if is_repetition(x, self.key):
            return x
        program = t.state.definitions[x.plan].program
        found = self.selected_attempts(x, program)
        if self.input is not None:
            if self.migrations != times_migrated(x):
                return CommandRefused("conflict", f"execution {x.id} was migrated in the meantime: try again")
            if missing := t.state.payloads.reference_problem(x.tenant, self.input):
                return CommandRefused("payload_unknown", missing)
            [(scope, attempt, step)] = found
            is_first = step == program.first_steps[attempt.segment]
            if is_first and loop_has_written(t.state, x, program, scope, attempt.segment):
                text = (
                    f"the input of step {step} cannot be edited: writes in this loop may have taken effect, and other "
                    "items would send them again; continue it without an edit, or fork the execution"
                )
                return CommandRefused("conflict", text)
        t.touch(x, self)
        remember_operation(x, self.key)
        about = {"by": self.by, "claimed_by": self.claimed_by, "reason": self.reason}
        for scope, attempt, _ in found:
            continue_from_breakpoint(t, x, program, scope, attempt, about, input=self.input)
        return x

    def selected_attempts(self, x: Execution, program: Program) -> list[tuple[Scope, Attempt, str]]:
        """Return the attempts to continue, each with its scope and step. Raises `Refusal`."""
        paused = [(scope, attempt, stop.step) for scope, attempt, stop in paused_attempts_of(x)]
        paused.sort(key=lambda each: (each[1].segment, each[0].path))
        if not paused:
            raise Refusal("conflict", f"no step of execution {x.id} is currently paused at a breakpoint")
        found = [each for each in paused if self.step in ("", each[2]) and self.path in (None, each[0].path)]
        if not found:
            raise Refusal(
                "conflict",
                f"that step of execution {x.id} is not paused; the paused steps are: {_format_steps(paused)}",
            )
        if self.input is None:
            return found
        if len(found) > 1:
            text = (
                f"an input applies to a single step, but several are paused: {_format_steps(found)}; "
                "provide `step` and `path`"
            )
            raise Refusal("conflict", text)
        [(scope, _, step)] = found
        source = program.paused_input_source(program.plan.step_ids.index(step))
        if source == -1 and not is_object(scope.item):
            source = "its loop item is too large to be stored with the execution"
        if isinstance(source, str):
            raise Refusal(
                "conflict",
                f"the input of step {step} cannot be edited: {source}; skip it, or fork the execution",
            )
        return found

    def audit_description(self) -> AuditDescription:
        about = [f"step {self.step}"] * bool(self.step) + ["with an input"] * (self.input is not None)
        return AuditDescription("continueExecution", self.id, " ".join(about))


class RecordBreakpointProblem(InternalCommand, frozen=True, tag=411):
    """Record that a breakpoint's condition could not be evaluated. Only the first message is stored."""

    tenant: str
    id: str
    problem: str

    def apply(self, t: Transition) -> CommandResponse:
        row = BREAKPOINTS.of(t.state).get((self.tenant, self.id))
        if row is not None and not row.problem:
            BREAKPOINTS.of(t.state)[self.tenant, self.id] = replace(row, problem=self.problem)
        return None


def _format_steps(paused: list[tuple[Scope, Attempt, str]]) -> str:
    names = [step + "".join(f"[{index}]" for index in scope.path) for scope, _, step in paused[:10]]
    return ", ".join(names) + (f" and {len(paused) - 10} more" if len(paused) > 10 else "")
