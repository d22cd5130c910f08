"""Commands with which operators pause, resume, terminate, retry or fork an execution, or skip a step.

Each command has an idempotency key, and an execution remembers the most recent ones. A repetition gets the same
response and changes nothing. A command that is invalid in the current state is refused with a message that suggests
what to do.
"""

from __future__ import annotations

from typing import Any

from node.coordinator.run.approvals.initiators import record_initiator
from node.coordinator.run.extension_points import pause_in
from node.coordinator.run.interventions.operation_rules import (
    attribution_of,
    cannot_skip,
    is_repetition,
    remember_operation,
    segment_of,
)
from node.coordinator.run.interventions.operator_actions import pause_execution, supply_result, terminate
from node.coordinator.run.lifecycle.activation import make_live
from node.coordinator.run.lifecycle.admission import (
    admission_refusal,
    begin,
    begin_again,
    begin_fork,
    why_full,
)
from node.coordinator.run.lifecycle.business_keys import KEY_IN_USE, why_key_in_use
from node.coordinator.run.lifecycle.idempotency_keys import (
    key_limit_refusal,
    remember_fork,
    remember_key,
    response_if_repeated,
)
from node.coordinator.run.lifecycle.timeouts import start_timeout
from node.coordinator.run.recordings.recorded_events import InheritedValues
from node.coordinator.run.retries.dead_letters import unpause
from node.coordinator.run.retries.retry_tracking import resolved_by_person, retried_by_person
from node.coordinator.run.retries.revival import revive, why_trigger_refuses, why_values_are_gone
from node.coordinator.run.retries.saved_progress import discard_loop_progress
from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.effects import CommandRefused, CommandResponse, StartAccepted
from node.coordinator.state.executions.deadletters import BY_POLICY, PAUSE
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, SegmentPhase, decode_execution
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_entry
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at, times_migrated, values_of
from node.coordinator.state.old_levels import level_1, level_19
from node.language.messages import NewDataKey, StepError
from node.schema.feature_levels import LEVEL_0_24


class _OperatorCommand(Command, frozen=True):
    """The base of operator commands on one execution. `key` is the operation's idempotency key."""

    tenant_from = ("id", "execution")
    id: str
    by: str
    reason: str
    key: str
    claimed_by: str = ""  # an unverified name; in all commands here


class Pause(_OperatorCommand, frozen=True, tag=30):
    """Stop dispatching an execution's tasks."""

    def apply(self, t: Transition) -> CommandResponse:
        x = live_or_refusal(t, self.id)
        if isinstance(x, CommandRefused) or is_repetition(x, self.key):
            return x
        if x.paused is not None and not _ends_with_a_fix(t, x):
            return x
        if x.ending:
            return CommandRefused("conflict", f"execution {x.id} is ending ({x.ending}); it cannot be paused")
        t.touch(x, self)
        remember_operation(x, self.key)
        entry = operation_entry(t.now, "execution_paused", **attribution_of(self))
        x.journal.append(entry)
        pause_execution(
            t, x, t.state.definitions[x.plan].program, PauseInfo(t.now, self.by, self.reason, self.claimed_by)
        )
        return x

    def audit_description(self) -> AuditDescription:
        return AuditDescription("pauseExecution", self.id)


def _ends_with_a_fix(t: Transition, x: Execution) -> bool:
    """Return whether a migration would end the execution's pause. An operator's pause then replaces it."""
    is_automatic = x.paused is not None and x.paused.by == BY_POLICY
    return (
        is_automatic and t.state.level >= LEVEL_0_24 and t.state.deadletters.function_fault(x.id) is not None
    )


class Resume(_OperatorCommand, frozen=True, tag=31):
    """Resume dispatching a paused execution's tasks."""

    def apply(self, t: Transition) -> CommandResponse:
        x = live_or_refusal(t, self.id)
        if isinstance(x, CommandRefused) or is_repetition(x, self.key):
            return x
        if x.paused is None:
            return CommandRefused("conflict", f"execution {x.id} is not paused")
        t.touch(x, self)
        remember_operation(x, self.key)
        entry = operation_entry(t.now, "execution_resumed", **attribution_of(self))
        x.journal.append(entry)
        unpause(t, x, t.state.definitions[x.plan].program)
        return x

    def audit_description(self) -> AuditDescription:
        return AuditDescription("resumeExecution", self.id)


class CheckedResume(Resume, frozen=True, tag=640):
    """Resume an execution, unless that would redrive a dead letter that the leader has not checked for in-doubt writes.

    A step that was running when the execution was paused can fail between the check and this command.
    """

    feature_level = LEVEL_0_24
    checked: tuple[int, ...] = ()

    def apply(self, t: Transition) -> CommandResponse:
        x, checked = t.state.executions.get(self.id), set(self.checked)
        if x is not None and not is_repetition(x, self.key):
            for dead_letter in t.state.deadletters.of_execution(x.id):
                if dead_letter.kind == PAUSE and dead_letter.number not in checked:
                    return CommandRefused("conflict", f"step {dead_letter.step} has just failed; try again")
        return Resume(self.id, self.by, self.reason, self.key, self.claimed_by).apply(t)

    def audit_description(self) -> AuditDescription:
        return Resume.audit_description(self)


class Terminate(_OperatorCommand, frozen=True, tag=32):
    """End an execution immediately, together with the children that it waits for. Later reports are ignored."""

    def apply(self, t: Transition) -> CommandResponse:
        x = live_or_refusal(t, self.id)
        if isinstance(x, CommandRefused):
            return x
        t.touch(x, self)
        remember_operation(x, self.key)
        entry = operation_entry(t.now, "execution_terminating", **attribution_of(self))
        x.journal.append(entry)
        text = f"terminated: {self.reason}" if self.reason else "terminated"
        error = StepError("terminated", text, None, retryable=False)
        terminate(t, x, t.state.definitions[x.plan].program, error)
        return x

    def audit_description(self) -> AuditDescription:
        return AuditDescription("terminateExecution", self.id)


class Revive(Command, frozen=True, tag=34):
    """Retry a failed execution from its history `record`. Unless `step` is -1, that step gets `value` as
    its result.
    """

    tenant_from = ("record", "record")
    id: str
    record: bytes
    by: str
    reason: str
    key: str
    step: int = -1
    value: bytes = b""
    claimed_by: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        known = state.executions.get(self.id)
        if known is not None:
            if is_repetition(known, self.key):
                return known
            return CommandRefused("conflict", f"execution {self.id} is no longer failed: it is running again")
        x = decode_execution(self.record)
        definition = state.definitions.get(x.plan)
        if definition is None:
            return CommandRefused(
                "definition_unknown", "the definition is not stored; include it in the request"
            )
        if missing := why_values_are_gone(state, x, self.value):
            return CommandRefused("conflict", f"execution {x.id} cannot continue: {missing}")
        if in_use := why_key_in_use(state, business_key_of(x)):
            return CommandRefused(KEY_IN_USE, f"execution {x.id} cannot be retried while {in_use}")
        if problem := why_trigger_refuses(state, x):
            return CommandRefused("conflict", f"execution {x.id} was not retried: {problem}")
        program = definition.program
        revive(t, x, definition, attribution_of(self))
        retried_by_person(x)
        record_initiator(t, x)
        remember_operation(x, self.key)
        if self.step >= 0:
            self._supply_result(t, x, program)
        if x.starter is not None and not any(x.phases):
            begin(t, x, program)  # it never started, so it must pass its trigger's admission
        else:
            begin_again(t, x, program)
        return x

    def _supply_result(self, t: Transition, x: Execution, program: Program) -> None:
        segment = segment_of(program, self.step)
        x.phases[program.local[segment]] = SegmentPhase.DONE
        t.count_bytes(x, len(self.value) - len(x.outputs.get(self.step, b"")))
        t.retain_payloads(x, self.value)
        x.outputs[self.step] = self.value
        if not level_1.applies(t.state):
            discard_loop_progress(t, x, x, segment)  # the supplied result replaces its progress
        resolved_by_person(x, program, segment, ())
        _record_skip(t, x, program, segment, (), self)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("retryExecution", self.id)


class SkipStep(Command, frozen=True, tag=35):
    """Take `value` as the result of a step that waits."""

    tenant_from = ("id", "execution")
    id: str
    step: int
    path: tuple[int, ...]
    value: bytes
    by: str
    reason: str
    key: str
    claimed_by: str = ""
    migrations: int = 0  # `times_migrated` when `step` was looked up

    def apply(self, t: Transition) -> CommandResponse:
        x = live_or_refusal(t, self.id)
        if isinstance(x, CommandRefused) or is_repetition(x, self.key):
            return x
        if self.migrations != times_migrated(x):
            return CommandRefused("conflict", f"execution {x.id} was migrated in the meantime; try again")
        program = t.state.definitions[x.plan].program
        refusal = cannot_skip(t.state, x, program, self.step, self.path)
        if refusal is not None:
            return CommandRefused("conflict", refusal)
        missing = t.state.payloads.reference_problem(x.tenant, self.value)
        if missing:
            return CommandRefused("payload_unknown", missing)
        segment = segment_of(program, self.step)
        scope = scope_at(x, program, segment, self.path)
        assert scope is not None, "it can be skipped"
        t.touch(x, self)
        remember_operation(x, self.key)
        attempt = scope.attempts[segment]
        is_alone = len(program.segments[segment].steps) == 1
        if (
            attempt.stop is not None
            and attempt.stop.by
            and (not is_alone or program.cannot_resolve(segment, scope.outputs))
        ):
            # a runner does the rest
            pause_in(t.state, attempt.stage).skip(
                t, x, program, scope, attempt, self.value, attribution_of(self)
            )
            return x
        _record_skip(t, x, program, segment, self.path, self)
        supply_result(t, x, program, scope, attempt, self.value)
        return x

    def audit_description(self) -> AuditDescription:
        return AuditDescription("skipStep", self.id, f"step {self.step}")


def format_place(step: str, path: tuple[int, ...]) -> str:
    """Return a step's ID with its loop path, such as `charge[3]`."""
    return step + "".join(f"[{index}]" for index in path)


class Fork(Command, frozen=True, tag=36):
    """Accept an execution that inherits the results of another. `record` is the encoded result of `build_fork`."""

    id: str
    record: bytes
    step: str
    tenant: str
    by: str
    reason: str
    key: str | None = None  # idempotency key, as for a start
    digest: bytes = b""
    claimed_by: str = ""
    row: NewDataKey | None = None  # its own key (see `ValueProtection`)

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        known = state.executions.get(self.id)
        if known is not None:
            return StartAccepted(self.id, known, True)
        x = decode_execution(self.record)
        definition = state.definitions.get(x.plan)
        if definition is None:
            return CommandRefused(
                "definition_unknown", "the definition is not stored; include it in the request"
            )
        missing = state.payloads.reference_problem(x.tenant, *values_of(x))
        if missing:
            return CommandRefused("payload_unknown", missing)
        response = response_if_repeated(state, self) if self.key is not None else None
        response = response or key_limit_refusal(state, self)
        response = response or admission_refusal(t, x.tenant, x.workflow_id, x.priority)
        response = response or self._refusal(t, x, definition.program)
        if response is not None:
            return response
        if closed := state.extensions.only(ValueProtection).why_unusable(state, x.key_rows or ()):
            return CommandRefused("conflict", f"execution {x.origin} cannot be forked: {closed}")
        if in_use := why_key_in_use(state, business_key_of(x)):
            return CommandRefused(KEY_IN_USE, f"execution {x.origin} cannot be forked while {in_use}")
        remember_key(state, self)
        if state.level >= LEVEL_0_24 and x.origin:
            remember_fork(state, x.tenant, x.origin, x.id)
        x.created_at = t.now
        entry = operation_entry(
            t.now, "execution_forked", origin=x.origin, **self._history_details(), **attribution_of(self)
        )
        entries = [JournalEntry(EntryKind.ACCEPTED, t.now), entry]
        x.journal = entries + x.journal
        x.recording = 0
        x.has_retry_state = not level_19.applies(state)
        make_live(t, x, definition)
        if self.row is not None:
            state.extensions.only(ValueProtection).create_keys(t, x, self.row, origin=self.row.follows)
        record_initiator(t, x)
        self._begin(t, x, definition.program)
        return StartAccepted(x.id, x)

    def _refusal(self, t: Transition, x: Execution, program: Program) -> CommandRefused | None:
        return None

    def _history_details(self) -> dict[str, Any]:
        return {"step": self.step}

    def _begin(self, t: Transition, x: Execution, program: Program) -> None:
        t.recorder.begin_recording(x)
        begin_fork(t, x, program)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("forkExecution", self.id, f"step {self.step}")


class ForkAt(Fork, frozen=True, tag=396):
    """Accept a fork from an event, or one that starts paused.

    node/features/debugging/recordings/forks/ builds the record. If `at` is None, the record is that of a plain `Fork`.
    """

    at: int | None = None
    is_paused: bool = False
    kept: int = 0  # number of inherited results, for the history
    given: tuple[str, ...] = ()  # steps whose results a user supplied
    inherited: InheritedValues | None = None

    def _refusal(self, t: Transition, x: Execution, program: Program) -> CommandRefused | None:
        if self.at is None:
            return None
        full = why_full(t, program, x.tenant, x.workflow_id, x.id, x.context, x.keys)
        return CommandRefused("overloaded", full, limit="concurrency.max") if full else None

    def _history_details(self) -> dict[str, Any]:
        if self.at is None:
            return {"step": self.step}
        return {"step": self.step, "at": self.at, "kept": self.kept, "given": self.given or None}

    def _begin(self, t: Transition, x: Execution, program: Program) -> None:
        t.recorder.begin_recording(x, self.inherited)
        for each in self.inherited.settled if self.inherited else ():
            t.retain_payloads(x, each.value or b"")
        for loop in self.inherited.spawned if self.inherited else ():
            for value in (*loop.spawn.items, loop.spawn.carry or b""):
                t.retain_payloads(x, value)
        if self.is_paused:
            x.journal.append(operation_entry(t.now, "execution_paused", **attribution_of(self)))
            x.paused = PauseInfo(t.now, self.by, self.reason, self.claimed_by)
        if self.at is None:
            begin_fork(t, x, program)
            return
        x.unresolved = sum([phase & PHASE_MASK == SegmentPhase.UNRESOLVED for phase in x.phases])
        if not x.unresolved:
            x.paused = None
        start_timeout(t, x)
        begin(t, x, program)

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "forkExecution", self.id, f"step {self.step}" if self.at is None else f"event {self.at}"
        )


def live_or_refusal(t: Transition, id: str) -> Execution | CommandRefused:
    x = t.state.executions.get(id)
    return x if x is not None else CommandRefused("not_found", f"execution {id} is not running")


def _record_skip(
    t: Transition,
    x: Execution,
    program: Program,
    segment: int,
    path: tuple[int, ...],
    command: Revive | SkipStep,
) -> None:
    step = program.last_steps[segment]
    entry = operation_entry(
        t.now, "step_skipped", path=path, given=True, step=step, **attribution_of(command)
    )
    x.journal.append(entry)
