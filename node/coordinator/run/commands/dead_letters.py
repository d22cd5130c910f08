"""Commands that redrive, purge and resolve dead letters."""

from __future__ import annotations

from node.coordinator.run.retries.dead_letters import (
    purge_dead_letter,
    redrive_dead_letter,
    resolve_dead_letter,
    why_not_resolvable,
)
from node.coordinator.run.retries.loop_progress import LOOP_HAS_WRITTEN
from node.coordinator.run.retries.revival import loop_has_written
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.executions.deadletters import letter_id
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at
from node.coordinator.state.retention_rules import is_retained
from node.values.references import is_object


class RedriveDeadLettersCommand(Command, frozen=True, tag=40):
    """Retry the steps of these dead letters. For a single one, `edited` replaces the step's input."""

    tenant_from = ("numbers", "dead_letter")
    numbers: list[int]
    edited: bytes | None = None

    def apply(self, t: Transition) -> CommandResponse:
        handled: list[int] = []
        for number in self.numbers:
            found = _find_step(t, number)
            if found is None:
                continue
            x, program, scope, attempt = found
            if self.edited is not None:
                unknown = t.state.payloads.reference_problem(x.tenant, self.edited)
                if unknown:
                    return CommandRefused("payload_unknown", unknown)
                source = program.editable_input_source(attempt.segment)
                if source == -1 and not is_object(found[2].item):
                    source = "its loop item is too large to be stored with the execution"
                if loop_has_written(t.state, x, program, scope, attempt.segment):
                    source = LOOP_HAS_WRITTEN
                if type(source) is str:
                    return CommandRefused(
                        "conflict", f"the input of {letter_id(number)} cannot be edited: {source}"
                    )
            t.touch(x, RedriveDeadLettersCommand([number], self.edited))
            redrive_dead_letter(t, *found, self.edited)
            handled.append(number)
        if not handled and len(self.numbers) == 1:
            return _not_found(self.numbers[0])
        return handled

    def audit_description(self) -> AuditDescription:
        return AuditDescription("redriveDeadLetters", _format_ids(self.numbers))


class PurgeDeadLettersCommand(Command, frozen=True, tag=41):
    """Purge these dead letters and fail their steps, except for those that a `RetentionRule` retains."""

    tenant_from = ("numbers", "dead_letter")
    numbers: list[int]

    def apply(self, t: Transition) -> CommandResponse:
        handled: list[int] = []
        for number in self.numbers:
            found = _find_step(t, number)
            if found is None:
                continue
            if not is_retained(t.state, found[0]):
                t.touch(found[0], PurgeDeadLettersCommand([number]))
                purge_dead_letter(t, *found)
                handled.append(number)
            elif len(self.numbers) == 1:
                text = f"{letter_id(number)} cannot be deleted: its execution is under a legal hold"
                return CommandRefused("conflict", f"{text}; redrive or resolve it, or have the hold released")
        if not handled and len(self.numbers) == 1:
            return _not_found(self.numbers[0])
        return handled

    def audit_description(self) -> AuditDescription:
        return AuditDescription("purgeDeadLetters", _format_ids(self.numbers))


class ResolveDeadLetterCommand(Command, frozen=True, tag=42):
    """Complete the step of a dead letter with a supplied result."""

    tenant_from = ("number", "dead_letter")
    number: int
    value: bytes

    def apply(self, t: Transition) -> CommandResponse:
        found = _find_step(t, self.number)
        if found is None:
            return _not_found(self.number)
        x, program, scope, attempt = found
        if reason := why_not_resolvable(t.state.level, program, scope, attempt.segment):
            return CommandRefused(
                "conflict", f"{letter_id(self.number)} cannot be resolved by a value: {reason}"
            )
        unknown = t.state.payloads.reference_problem(found[0].tenant, self.value)
        if unknown:
            return CommandRefused("payload_unknown", unknown)
        t.touch(x, self)
        resolve_dead_letter(t, *found, self.value)
        return [self.number]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("resolveDeadLetter", letter_id(self.number))


def _find_step(t: Transition, number: int) -> tuple[Execution, Program, Scope, Attempt] | None:
    """Return the step that waits as this dead letter, or None if the dead letter is gone."""
    dead_letter = t.state.deadletters.letters.get(number)
    if dead_letter is None:
        return None
    x = t.state.executions[dead_letter.execution_id]
    program = t.state.definitions[x.plan].program
    scope = scope_at(x, program, dead_letter.segment, dead_letter.path)
    assert scope is not None, "letters and waiting steps are one to one"
    return x, program, scope, scope.attempts[dead_letter.segment]


def _not_found(number: int) -> CommandRefused:
    return CommandRefused(
        "not_found", f"dead letter {letter_id(number)} does not exist, or is no longer waiting"
    )


def _format_ids(numbers: list[int]) -> str:
    return " ".join([letter_id(number) for number in numbers[:10]]) + (" …" if len(numbers) > 10 else "")
