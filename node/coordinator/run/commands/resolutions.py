"""The commands with which a person states whether an in-doubt write took effect."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.approvals.decisions import format_names
from node.coordinator.run.commands.late_results import replace_record
from node.coordinator.run.commands.operations import Revive, format_place, live_or_refusal
from node.coordinator.run.interventions.operation_rules import is_repetition, remember_operation
from node.coordinator.run.interventions.operator_actions import supply_finding
from node.coordinator.run.retries.dead_letters import resolve_dead_letter
from node.coordinator.run.retries.findings import end_doubt, override_result, resolution_entry, store_finding
from node.coordinator.run.retries.legacy_retries import derive_retry_state, with_retry_state
from node.coordinator.run.retries.retry_tracking import retry_state_of
from node.coordinator.run.sagas.cleanup import resolve_write
from node.coordinator.run.sagas.compensations import blocking_writes
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage, decode_execution
from node.coordinator.state.executions.journal import EntryKind, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import Finding, RetryState, place_key
from node.coordinator.state.executions.saga import PERSON
from node.coordinator.state.executions.scopes import scope_at
from node.language.messages import StepError
from node.schema.feature_levels import LEVEL_0_24

_NO_EFFECT: Final = "a person has confirmed that the write had no effect"


def in_doubt_key(x: Execution, step: str, path: tuple[int, ...]) -> str | None:
    """Return the key of the step's in-doubt write. A write from before an edit of its input comes last."""
    writes, place = (x.retry_state or RetryState()).in_doubt, place_key(step, path)
    if place in writes:
        return place
    return next((key for key, write in writes.items() if (write.step, write.path) == (step, path)), None)


def not_in_doubt_text(x: Execution, step: str, path: tuple[int, ...]) -> str:
    """Return the refusal for a step that is not in doubt. It names the writes that are."""
    state = x.retry_state or RetryState()
    name = format_place(step, path)
    for entry in reversed(x.journal):
        about = operation_of(entry) if entry.kind == EntryKind.OPERATION and entry.path == path else {}
        if about.get("event") == "write_resolved" and about["step"] == step:
            return _already_resolved(name, about["took_effect"])
    if (finding := state.findings.get(place_key(step, path))) is not None and not finding.is_skip:
        return _already_resolved(name, finding.value is not None)
    text = f"{name} is not in doubt in execution {x.id}; "
    if not path and any(each.step == step for each in state.in_doubt.values()):
        text = f"step {step} has run several times, so give the `path` of its in-doubt write; "
    if state.in_doubt:
        places = [
            f"`{each.step}{' --path ' * bool(each.path)}{','.join(map(str, each.path))}`"
            for each in state.in_doubt.values()
        ]
        return f"{text}these writes are: {format_names(places)}"
    if any(link.may_be_in_doubt for link in state.children.values()):
        return f"{text}resolve a child's write in the child, as `thaiyyal-node why {x.id}` shows"
    return f"{text}it has no in-doubt write"


def _already_resolved(name: str, took_effect: bool) -> str:
    return f"{name} is already resolved: {'it took effect' if took_effect else 'it had no effect'}. A finding is final"


class ResolveWrite(Command, frozen=True, tag=44):
    """Resolve an in-doubt write of a live execution. `value` is its result, or None if it took no effect.

    Below feature level 21, only a write that a cleanup waits for can be resolved.
    """

    tenant_from = ("id", "execution")
    id: str
    step: str
    path: tuple[int, ...]
    value: bytes | None
    by: str
    reason: str
    key: str
    claimed_by: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        x = live_or_refusal(t, self.id)
        if isinstance(x, CommandRefused) or is_repetition(x, self.key):
            return x
        program = t.state.definitions[x.plan].program
        is_blocked = x.saga is not None and x.saga.waits_for == PERSON
        writes = list(blocking_writes(x, program)) if is_blocked else []
        key = next((key for key, write in writes if (write.step, write.path) == (self.step, self.path)), None)
        if key is None and t.state.level >= LEVEL_0_24:
            known = with_retry_state(t.state, x, program)
            if (key := in_doubt_key(known, self.step, self.path)) is None:
                return CommandRefused("conflict", not_in_doubt_text(known, self.step, self.path))
        if key is None:
            places = format_names([format_place(write.step, write.path) for _, write in writes])
            text = f"it waits for these writes: {places}" if writes else "it is not waiting for any write"
            return CommandRefused(
                "conflict",
                f"execution {x.id} does not need {format_place(self.step, self.path)} to be resolved; {text}",
            )
        waiting = self._open_attempt(x, program, key)
        if waiting is not None and waiting[1].stage in (Stage.ACTIVE, Stage.QUEUED):
            text = f"{format_place(self.step, self.path)} is being sent again; wait for its outcome"
            return CommandRefused("conflict", text)
        if missing := t.state.payloads.reference_problem(x.tenant, self.value):
            return CommandRefused("payload_unknown", missing)
        t.touch(x, self)
        remember_operation(x, self.key)
        finding = Finding(
            self.step, self.path, self.value, self.by, self.claimed_by, self.reason, is_journaled=True
        )
        x.journal.append(resolution_entry(t.now, finding))
        if t.state.level >= LEVEL_0_24:
            derive_retry_state(t.state, x, program)
        if t.state.level >= LEVEL_0_24 and key in retry_state_of(x).in_doubt:
            _resolve_own_write(t, x, program, key, finding, waiting)
        else:
            resolve_write(t, x, key, self.value)
        if x.saga is not None and not x.status:
            t.advance_cleanup(x, program)
        return x

    def _open_attempt(self, x: Execution, program: Program, key: str) -> tuple[Scope, Attempt] | None:
        if key != place_key(self.step, self.path) or self.step not in program.plan.step_ids:
            return None
        segment = program.segment_of(program.plan.step_ids.index(self.step))
        scope = scope_at(x, program, segment, self.path)
        return (scope, scope.attempts[segment]) if scope is not None and segment in scope.attempts else None

    def audit_description(self) -> AuditDescription:
        return _describe_resolution(self.id, self.step, self.path, took_effect=self.value is not None)


def _resolve_own_write(
    t: Transition,
    x: Execution,
    program: Program,
    key: str,
    finding: Finding,
    waiting: tuple[Scope, Attempt] | None,
) -> None:
    """Resolve a write of the execution itself. `waiting` is its open attempt, which is not running."""
    state, value = retry_state_of(x), finding.value
    is_current = key == place_key(finding.step, finding.path)
    if is_current:
        end_doubt(x, finding.step, finding.path)
    if x.saga is not None:
        resolve_write(t, x, key, value)
    state.in_doubt.pop(key, None)
    if waiting is None:
        if value is not None and is_current:
            store_finding(t, x, finding)
        return
    scope, attempt = waiting
    attempt.is_unsure = False
    if value is None:
        if attempt.stage == Stage.DEAD:
            letters = t.state.deadletters.letters
            error = StepError("not_taken", _NO_EFFECT, finding.step, in_doubt=False)
            letters[attempt.dead] = replace(letters[attempt.dead], error=error)
    elif attempt.stage == Stage.DEAD:
        resolve_dead_letter(t, x, program, scope, attempt, value)
    elif program.cannot_resolve(attempt.segment, scope.outputs) is None:
        supply_finding(t, x, program, scope, attempt, finding)
    else:
        store_finding(t, x, finding)
        override_result(t, x, attempt, finding.step, value)


class ResolveEndedWrite(Revive, frozen=True, tag=721):
    """Store the `record` of an ended execution, to which the leader has added a finding.

    With `continues`, the execution continues as in a retry.
    """

    feature_level = LEVEL_0_24
    write: str = ""
    path: tuple[int, ...] = ()
    took_effect: bool = False
    continues: bool = False

    def apply(self, t: Transition) -> CommandResponse:
        if self.continues or self.id in t.state.executions:
            return Revive.apply(self, t)
        x = decode_execution(self.record)
        if (definition := t.state.definitions.get(x.plan)) is None:
            return CommandRefused("definition_unknown", "the definition is not stored")
        finding = retry_state_of(x).findings.get(place_key(self.write, self.path))
        values = [finding.value] if finding is not None and finding.value is not None else []
        if missing := t.state.payloads.reference_problem(x.tenant, *values):
            return CommandRefused("payload_unknown", missing)
        if finding is not None and not finding.at:
            retry_state_of(x).findings[place_key(self.write, self.path)] = replace(finding, at=t.now)
        remember_operation(x, self.key)
        replace_record(t, x, definition, values)
        return x

    def audit_description(self) -> AuditDescription:
        return _describe_resolution(self.id, self.write, self.path, took_effect=self.took_effect)


def _describe_resolution(id: str, step: str, path: tuple[int, ...], *, took_effect: bool) -> AuditDescription:
    """Return the audit description of a resolved write."""
    finding = "took effect" if took_effect else "no effect"
    return AuditDescription("resolveWrite", id, f"{finding}: {format_place(step, path)}")
