"""Dead letters: steps that failed for good, and what people decide about them."""

from __future__ import annotations

from node.coordinator.run.loop_progress import LOOP_HAS_WRITTEN
from node.coordinator.run.revival import loop_has_written
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Told
from node.coordinator.state.deadletters import letter_id
from node.coordinator.state.effects import Answer, Refused
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Execution, Scope, scope_at
from node.values.references import is_object


class RedriveLetters(Command, frozen=True, tag=40):
    """Try the steps of these dead letters again. `edited`, for one letter: the value that the step gets."""

    numbers: list[int]
    edited: bytes | None = None

    def apply(self, t: Transition) -> Answer:
        taken: list[int] = []
        for number in self.numbers:
            found = _letter(t, number)
            if found is None:
                continue
            x, program, scope, attempt = found
            if self.edited is not None:
                unknown = t.state.payloads.unknown(x.tenant, self.edited)
                if unknown:
                    return Refused("payload_unknown", unknown)
                place = program.edit_place(attempt.segment)
                if place == -1 and not is_object(found[2].item):
                    place = "the item of its loop is too big to be kept with the execution"
                if loop_has_written(t.state, x, program, scope, attempt.segment):
                    place = LOOP_HAS_WRITTEN
                if type(place) is str:
                    return Refused("conflict", f"the input of {letter_id(number)} cannot be edited: {place}")
            t.touch(x, RedriveLetters([number], self.edited))
            t.redrive_letter(*found, self.edited)
            taken.append(number)
        if not taken and len(self.numbers) == 1:
            return _no_letter(self.numbers[0])
        return taken

    def told(self) -> Told:
        return Told("redriveDeadLetters", _named(self.numbers))


class PurgeLetters(Command, frozen=True, tag=41):
    """The steps of these dead letters fail after all, but for those that are held."""

    numbers: list[int]

    def apply(self, t: Transition) -> Answer:
        taken: list[int] = []
        for number in self.numbers:
            found = _letter(t, number)
            if found is None:
                continue
            if not t.state.holds.of_execution(found[0]):
                t.touch(found[0], PurgeLetters([number]))
                t.purge_letter(*found)
                taken.append(number)
            elif len(self.numbers) == 1:
                text = f"{letter_id(number)} is not purged: its execution is under a hold"
                return Refused("conflict", f"{text}; redrive or resolve it, or have the hold released")
        if not taken and len(self.numbers) == 1:
            return _no_letter(self.numbers[0])
        return taken

    def told(self) -> Told:
        return Told("purgeDeadLetters", _named(self.numbers))


class ResolveLetter(Command, frozen=True, tag=42):
    """A value takes the place of the result that the step of this dead letter does not have."""

    number: int
    value: bytes

    def apply(self, t: Transition) -> Answer:
        found = _letter(t, self.number)
        if found is None:
            return _no_letter(self.number)
        x, program, scope, attempt = found
        reason = program.cannot_resolve(attempt.segment, scope.outputs)
        if reason is not None:
            return Refused("conflict", f"{letter_id(self.number)} cannot be resolved by a value: {reason}")
        unknown = t.state.payloads.unknown(found[0].tenant, self.value)
        if unknown:
            return Refused("payload_unknown", unknown)
        t.touch(x, self)
        t.resolve_letter(*found, self.value)
        return [self.number]

    def told(self) -> Told:
        return Told("resolveDeadLetter", letter_id(self.number))


def _letter(t: Transition, number: int) -> tuple[Execution, Program, Scope, Attempt] | None:
    """The step that waits as this letter; None if it waits no more."""
    letter = t.state.deadletters.letters.get(number)
    if letter is None:
        return None
    x = t.state.executions[letter.execution_id]
    program = t.state.definitions[x.plan].program
    scope = scope_at(x, program, letter.segment, letter.path)
    assert scope is not None, "letters and waiting steps are one to one"
    return x, program, scope, scope.attempts[letter.segment]


def _no_letter(number: int) -> Refused:
    return Refused("not_found", f"no dead letter {letter_id(number)} waits (any more)")


def _named(numbers: list[int]) -> str:
    return " ".join([letter_id(number) for number in numbers[:10]]) + (" …" if len(numbers) > 10 else "")
