"""Commands for steps that are paused at breakpoints. node/features/debugging/breakpoints creates and removes
breakpoints.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.interventions.breakpoints import attempts_at_breakpoints, continue_from_breakpoint
from node.coordinator.run.interventions.operation_rules import is_repetition, remember_operation
from node.coordinator.run.retries.revival import loop_has_written
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.executions.program import Program
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import Attempt, Execution, Scope, times_migrated
from node.feature_levels import BREAKPOINTS_LEVEL
from node.values.references import is_object


class Continue(Command, frozen=True, tag=410):
    """Continue an execution's steps that are paused at breakpoints, optionally filtered by `step` and `path`.

    `input` replaces the input, and requires that exactly one step is selected. `key` is an idempotency key.
    """

    feature_level = BREAKPOINTS_LEVEL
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
                return CommandRefused("conflict", f"execution {x.id} has migrated meanwhile: ask again")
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
        paused = [(scope, attempt, stop.step) for scope, attempt, stop in attempts_at_breakpoints(x)]
        paused.sort(key=lambda each: (each[1].segment, each[0].path))
        if not paused:
            raise Refusal("conflict", f"no step of execution {x.id} is held at a breakpoint (any more)")
        found = [each for each in paused if self.step in ("", each[2]) and self.path in (None, each[0].path)]
        if not found:
            raise Refusal(
                "conflict", f"that step of execution {x.id} is not held; these are: {_format_steps(paused)}"
            )
        if self.input is None:
            return found
        if len(found) > 1:
            text = f"an input is for one step, and these are held: {_format_steps(found)}; give `step` and `path`"
            raise Refusal("conflict", text)
        [(scope, _, step)] = found
        source = program.breakpoint_input_source(program.plan.step_ids.index(step))
        if source == -1 and not is_object(scope.item):
            source = "the item of its loop is too big to be kept with the execution"
        if isinstance(source, str):
            raise Refusal(
                "conflict", f"the input of step {step} cannot be edited: {source}; skip it, or fork"
            )
        return found

    def audit_description(self) -> AuditDescription:
        about = [f"step {self.step}"] * bool(self.step) + ["with an input"] * (self.input is not None)
        return AuditDescription("continueExecution", self.id, " ".join(about))


class RecordBreakpointProblem(InternalCommand, frozen=True, tag=411):
    """Record that a breakpoint's condition could not be evaluated. Only the first message is stored."""

    feature_level = BREAKPOINTS_LEVEL
    tenant: str
    id: str
    problem: str

    def apply(self, t: Transition) -> CommandResponse:
        row = t.state.breakpoints.get((self.tenant, self.id))
        if row is not None and not row.problem:
            t.state.breakpoints[self.tenant, self.id] = replace(row, problem=self.problem)
        return None


def _format_steps(paused: list[tuple[Scope, Attempt, str]]) -> str:
    names = [step + "".join(f"[{index}]" for index in scope.path) for scope, _, step in paused[:10]]
    return ", ".join(names) + (f" and {len(paused) - 10} more" if len(paused) > 10 else "")
