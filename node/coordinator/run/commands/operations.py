"""What operators do to one execution.

Each command has the key of its operation. An execution remembers the last ones: a repetition is answered like the
first time, and changes nothing. What does not fit the state is refused with a text that says what would.
"""

from __future__ import annotations

from typing import Any

from node.coordinator.run.marking import give_row, why_closed
from node.coordinator.run.moves import Inherited
from node.coordinator.run.operations import asked, cannot_skip, is_repetition, remember, segment_of
from node.coordinator.run.request_keys import no_room_for_key, remember_key, repeated
from node.coordinator.run.retry_tracking import resolved_by_person, retried_by_person
from node.coordinator.run.revival import revive, why_values_are_gone
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Told
from node.coordinator.state.effects import Accepted, Answer, Refused
from node.coordinator.state.journal import Entry, Kind, operation_entry
from node.coordinator.state.levels import LEVEL_0_23, RECORDING_LEVEL
from node.coordinator.state.members import Paused
from node.coordinator.state.program import Program
from node.coordinator.state.state import (
    PHASE_MASK,
    Execution,
    Phase,
    Stage,
    decode_execution,
    scope_at,
    times_migrated,
    values_of,
)
from workflow.messages import NewKey, StepError


class _OfExecution(Command, frozen=True):
    """What an operator asks of one execution. `key`: of the operation; a repetition under it changes nothing."""

    id: str
    by: str
    reason: str
    key: str
    claimed_by: str = ""  # who else they said to be; here and below from feature level 2 on


class Pause(_OfExecution, frozen=True, tag=30):
    """Hand out nothing more of an execution."""

    def apply(self, t: Transition) -> Answer:
        x = _live(t, self.id)
        if isinstance(x, Refused) or is_repetition(x, self.key) or x.paused is not None:
            return x
        if x.ending:
            return Refused("conflict", f"execution {x.id} is ending ({x.ending}); it cannot be paused")
        t.touch(x, self)
        remember(x, self.key)
        entry = operation_entry(t.now, "execution_paused", **asked(self))
        x.journal.append(entry)
        t.pause(x, t.state.definitions[x.plan].program, Paused(t.now, self.by, self.reason, self.claimed_by))
        return x

    def told(self) -> Told:
        return Told("pauseExecution", self.id)


class Resume(_OfExecution, frozen=True, tag=31):
    """Hand out again."""

    def apply(self, t: Transition) -> Answer:
        x = _live(t, self.id)
        if isinstance(x, Refused) or is_repetition(x, self.key):
            return x
        if x.paused is None:
            return Refused("conflict", f"execution {x.id} is not paused")
        t.touch(x, self)
        remember(x, self.key)
        entry = operation_entry(t.now, "execution_resumed", **asked(self))
        x.journal.append(entry)
        t.unpause(x, t.state.definitions[x.plan].program)
        return x

    def told(self) -> Told:
        return Told("resumeExecution", self.id)


class Terminate(_OfExecution, frozen=True, tag=32):
    """End an execution now, with those that it waits for; reports that come later find nothing."""

    def apply(self, t: Transition) -> Answer:
        x = _live(t, self.id)
        if isinstance(x, Refused):
            return x
        t.touch(x, self)
        remember(x, self.key)
        entry = operation_entry(t.now, "execution_terminating", **asked(self))
        x.journal.append(entry)
        text = f"terminated: {self.reason}" if self.reason else "terminated"
        error = StepError("terminated", text, None, retryable=False)
        t.terminate(x, t.state.definitions[x.plan].program, error)
        return x

    def told(self) -> Told:
        return Told("terminateExecution", self.id)


class Revive(Command, frozen=True, tag=34):
    """Bring a failed execution back: its record as history has it. `step`: gets `value` as its result, -1: none."""

    id: str
    record: bytes
    by: str
    reason: str
    key: str
    step: int = -1
    value: bytes = b""
    claimed_by: str = ""

    def apply(self, t: Transition) -> Answer:
        state = t.state
        known = state.executions.get(self.id)
        if known is not None:
            if is_repetition(known, self.key):
                return known
            return Refused("conflict", f"execution {self.id} is not failed: it is live again")
        x = decode_execution(self.record)
        definition = state.definitions.get(x.plan)
        if definition is None:
            return Refused("definition_unknown", "the definition is not stored; send it along")
        if missing := why_values_are_gone(state, x, self.value):
            return Refused("conflict", f"execution {x.id} cannot go on: {missing}")
        program = definition.program
        revive(t, x, definition, asked(self))
        retried_by_person(x)
        t.note_asker(x)
        remember(x, self.key)
        if self.step >= 0:
            segment = segment_of(program, self.step)
            local = program.local[segment]
            x.phases[local] = Phase.DONE
            t.hold(x, len(self.value) - len(x.outputs.get(self.step, b"")))
            t.refer(x, self.value)
            x.outputs[self.step] = self.value
            if state.level >= 3:
                t.forget_loop(x, x, segment)  # what its items have done counts no more
            resolved_by_person(x, program, segment, ())
            _record_skip(t, x, program, segment, (), self)
        if x.starter is not None and not any(x.phases):
            t.begin(x, program)  # it never began: it still needs its turn, and what it comes after
        else:
            t.begin_again(x, program)
        return x

    def told(self) -> Told:
        return Told("retryExecution", self.id)


class SkipStep(Command, frozen=True, tag=35):
    """Take `value` as the result of a step that waits."""

    id: str
    step: int
    path: tuple[int, ...]
    value: bytes
    by: str
    reason: str
    key: str
    claimed_by: str = ""
    migrations: int = 0  # `times_migrated` when `step` was looked up; from feature level 10 on

    def apply(self, t: Transition) -> Answer:
        x = _live(t, self.id)
        if isinstance(x, Refused) or is_repetition(x, self.key):
            return x
        if self.migrations != times_migrated(x):
            return Refused("conflict", f"execution {x.id} has migrated meanwhile: ask again")
        program = t.state.definitions[x.plan].program
        refusal = cannot_skip(x, program, self.step, self.path)
        if refusal is not None:
            return Refused("conflict", refusal)
        missing = t.state.payloads.unknown(x.tenant, self.value)
        if missing:
            return Refused("payload_unknown", missing)
        segment = segment_of(program, self.step)
        scope = scope_at(x, program, segment, self.path)
        assert scope is not None, "it can be skipped"
        t.touch(x, self)
        remember(x, self.key)
        attempt = scope.attempts[segment]
        is_alone = len(program.segments[segment].steps) == 1
        if attempt.stage == Stage.BREAKPOINT and (
            not is_alone or program.cannot_resolve(segment, scope.outputs)
        ):
            t.go_on(x, program, scope, attempt, asked(self), result=self.value)  # a runner does the rest
            return x
        _record_skip(t, x, program, segment, self.path, self)
        t.give(x, program, scope, attempt, self.value)
        return x

    def told(self) -> Told:
        return Told("skipStep", self.id, f"step {self.step}")


class Fork(Command, frozen=True, tag=36):
    """Accept an execution that has results of another one. `record`: what it takes over (operations.forked)."""

    id: str
    record: bytes
    step: str
    tenant: str
    by: str
    reason: str
    key: str | None = None  # idempotency key, as of a start
    digest: bytes = b""
    claimed_by: str = ""
    row: NewKey | None = None  # of its marked values; from feature level 8 on

    def apply(self, t: Transition) -> Answer:
        state = t.state
        known = state.executions.get(self.id)
        if known is not None:
            return Accepted(self.id, known, True)
        x = decode_execution(self.record)
        definition = state.definitions.get(x.plan)
        if definition is None:
            return Refused("definition_unknown", "the definition is not stored; send it along")
        missing = state.payloads.unknown(x.tenant, *values_of(x))
        if missing:
            return Refused("payload_unknown", missing)
        answer = repeated(state, self) if self.key is not None else None
        answer = answer or no_room_for_key(state, self)
        answer = answer or t.refusal_by_budget(x.tenant, x.workflow_id, x.priority)
        answer = answer or self._refusal(t, x, definition.program)
        if answer is not None:
            return answer
        if closed := why_closed(state, x.key_rows or ()):
            return Refused("conflict", f"execution {x.origin} cannot be forked: {closed}")
        remember_key(state, self)
        x.created_at = t.now
        entry = operation_entry(t.now, "execution_forked", origin=x.origin, **self._about(), **asked(self))
        entries = [Entry(Kind.ACCEPTED, t.now), entry]
        x.journal = entries + x.journal
        x.recording = 0
        x.has_retry_state = state.level >= LEVEL_0_23
        t.bring(x, definition)
        if self.row is not None:
            give_row(t, x, self.row, around=self.row.follows)
        t.note_asker(x)
        self._begin(t, x, definition.program)
        return Accepted(x.id, x)

    def _refusal(self, t: Transition, x: Execution, program: Program) -> Refused | None:
        return None

    def _about(self) -> dict[str, Any]:
        return {"step": self.step}

    def _begin(self, t: Transition, x: Execution, program: Program) -> None:
        t.begin_recording(x)
        t.begin_fork(x, program)

    def told(self) -> Told:
        return Told("forkExecution", self.id, f"step {self.step}")


class ForkAt(Fork, frozen=True, tag=396):
    """The same from an event (replay/forking/ makes the record), or held from its beginning. `at` None: the record is
    that of a `Fork`."""

    feature_level = RECORDING_LEVEL
    at: int | None = None
    is_paused: bool = False
    kept: int = 0  # results, for the history
    given: tuple[str, ...] = ()  # names of those that somebody has given
    inherited: Inherited | None = None

    def _refusal(self, t: Transition, x: Execution, program: Program) -> Refused | None:
        if self.at is None:
            return None
        full = t.why_full(program, x.tenant, x.workflow_id, x.id, x.context, x.keys)
        return Refused("overloaded", full, limit="concurrency.max") if full else None

    def _about(self) -> dict[str, Any]:
        if self.at is None:
            return {"step": self.step}
        return {"step": self.step, "at": self.at, "kept": self.kept, "given": self.given or None}

    def _begin(self, t: Transition, x: Execution, program: Program) -> None:
        t.begin_recording(x, self.inherited)
        for each in self.inherited.settled if self.inherited else ():
            t.refer(x, each.value or b"")
        for loop in self.inherited.spawned if self.inherited else ():
            for value in (*loop.spawn.items, loop.spawn.carry or b""):
                t.refer(x, value)
        if self.is_paused:
            x.journal.append(operation_entry(t.now, "execution_paused", **asked(self)))
            x.paused = Paused(t.now, self.by, self.reason, self.claimed_by)
        if self.at is None:
            t.begin_fork(x, program)
            return
        x.unresolved = sum([phase & PHASE_MASK == Phase.UNRESOLVED for phase in x.phases])
        if not x.unresolved:
            x.paused = None
        t.limit_time(x)
        t.begin(x, program)

    def told(self) -> Told:
        return Told("forkExecution", self.id, f"step {self.step}" if self.at is None else f"event {self.at}")


def _live(t: Transition, id: str) -> Execution | Refused:
    x = t.state.executions.get(id)
    return x if x is not None else Refused("not_found", f"execution {id} is not running")


def _record_skip(
    t: Transition,
    x: Execution,
    program: Program,
    segment: int,
    path: tuple[int, ...],
    command: Revive | SkipStep,
) -> None:
    step = program.last_steps[segment]
    entry = operation_entry(t.now, "step_skipped", path=path, given=True, step=step, **asked(command))
    x.journal.append(entry)
