"""Validates, stores and records the results that workers report."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.run.accounting import record_usage
from node.coordinator.run.encoded_values import WAIT_MAX_S, error_for_journal
from node.coordinator.run.interventions.breakpoints import pausable_steps
from node.coordinator.run.lifecycle.classification import apply_classification_report
from node.coordinator.run.lifecycle.resolution import note_chosen
from node.coordinator.run.recordings.recorded_events import LookupKind
from node.coordinator.run.retries.retry_tracking import write_succeeded
from node.coordinator.state.executions.enum_constants import KIND_DONE, PHASE_DONE
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, encode_timings
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import LIVE, Attempt, Execution, Scope, SegmentPhase, steps_left
from node.feature_levels import BREAKPOINTS_LEVEL, ERROR_PORT_VARIABLES_LEVEL
from node.language.messages import BREAKPOINT, SegmentResult, StepError
from node.language.v2.steps.approval_forms import REMIND_S_MIN
from node.values.references import REFERENCE_MARKER, REFERENCE_MARKER_BYTE

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition


def report(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    result: SegmentResult,
    held_us: int = 0,
) -> None:
    """Apply the result of an active attempt."""
    problem = _problem(program, attempt, result, t.state.level)
    if problem is None:
        problem = _value_problem(t, x, scope, result)
        if problem or t.answers:
            problem = t.record_lookup(LookupKind.PROBLEM, problem, x, scope, attempt)
    if problem:
        t.record_report()
        error = StepError("result_invalid", problem, program.last_steps[attempt.segment], retryable=False)
        result = SegmentResult({}, (), None, {}, error, usage=result.usage)
    record_usage(t, x, program, scope, attempt, result.usage, held_us)
    t.leave_active(x, program, attempt)
    _store_outputs(t, x, scope, result)
    if (
        x.retry_state is not None
        and result.error is None
        and program.segments[attempt.segment].steps[-1] in result.outputs
    ):
        write_succeeded(x, program.last_steps[attempt.segment], scope.path)
    if not x.started_at:
        x.started_at = max(x.created_at, t.now - duration_s(result))
    if x.ending or t.is_doomed(x, program, scope):
        if result.error is not None:
            t.note_error(x, program, scope, attempt, result.error)
            t.note_doubt(x, program, scope, attempt, result.error)
        t.report_late(x, program, scope, attempt, result)
    elif result.error is not None:
        if not t.give_more_memory(x, program, scope, attempt, result.error):
            t.fail_attempt(x, program, scope, attempt, result.error, result)
    elif result.wait is not None and result.wait.kind == BREAKPOINT and t.state.level >= BREAKPOINTS_LEVEL:
        t.hit_breakpoint(x, program, scope, attempt, result.wait)
    elif result.wait is not None:
        t.wait(x, program, scope, attempt, result.wait)
    elif result.spawn is not None:
        t.spawn(x, program, scope, attempt, result.spawn)
    else:
        _done(t, x, program, scope, attempt, result)
    if len(x.journal) > t.state.limits.journal_max or x.retry_state is not None:
        t.enforce_journal_limit(x, program)


def _store_outputs(t: Transition, x: Execution, scope: Scope, result: SegmentResult) -> None:
    size = 0
    outputs = scope.outputs
    for step, output in result.outputs.items():
        size += len(output)
        if step in outputs:
            size -= len(outputs[step])
        outputs[step] = output
        if REFERENCE_MARKER_BYTE in output and REFERENCE_MARKER in output:
            t.retain_payloads(x, output)
    t.count_bytes(x, size)
    if result.state is not None and (result.error is None or t.state.level < ERROR_PORT_VARIABLES_LEVEL):
        store_shared_state(t, x, scope, result.state)


def store_shared_state(t: Transition, x: Execution, scope: Scope, state: bytes) -> None:
    """Store the variables and counters as a task left them.

    Those of a failed task count only if an error port handles the failure, so a retry starts from the same state.
    """
    if not (scope.body and t.state.definitions[x.plan].program.reminders):
        # A body only reads the state, and a reminder may report after other steps have changed it.
        t.count_bytes(x, len(state) - len(x.shared or b""))
        x.shared = state


def _value_problem(t: Transition, x: Execution, scope: Scope, result: SegmentResult) -> str | None:
    """Check a result's payloads and apply its key report. Return why either is invalid, or None."""
    payloads, tenant = t.state.payloads, x.tenant
    why = payloads.reference_problem(tenant, *result.outputs.values())
    if not why and result.spawn is not None:
        why = payloads.reference_problem(tenant, *result.spawn.items, result.spawn.carry)
    if not why and result.wait is not None and result.wait.kind == "child":
        why = payloads.reference_problem(tenant, result.wait.data)
    if not why and result.wait is not None and result.wait.ask is not None:
        why = payloads.reference_problem(tenant, result.wait.ask.title, *result.wait.ask.values)
    if not why and result.marked is not None:
        why = apply_classification_report(t, x, scope, result.marked)
    return why or None


def report_late(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, result: SegmentResult
) -> None:
    """Apply a result whose execution or loop body is already ending. Finished work is stored, but nothing follows."""
    finished = result.error is None and result.wait is None and result.spawn is None
    kind = EntryKind.DONE if finished else EntryKind.STOPPED
    if finished and program.chooses[attempt.segment] and (scope.body == 0 or scope.chosen is not None):
        note_chosen(scope, program, attempt.segment, frozenset(result.live), by_default=True)
    t.record_end(x, program, scope, attempt, result, kind)
    t.close(x, program, scope, attempt.segment, SegmentPhase.DONE if finished else SegmentPhase.FAILED)
    if not finished:
        t.save_outcome(x, scope, attempt)
    t.drop_resume(x, attempt)
    t.drop_edit(x, attempt)
    t.settle(x, program, scope)


def record_end(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    result: SegmentResult,
    kind: EntryKind,
) -> None:
    """Add the end of an attempt to the journal, with its timings."""
    timings = encode_timings(result.timings) if result.timings else None
    entry = JournalEntry(
        kind,
        t.now,
        attempt.segment,
        scope.path,
        attempt.failures + 1,
        timings,
        error_for_journal(x, result.error) if result.error is not None else None,
        None,
        duration_s(result),
        attempt.take_used(),
        steps_left(x, program, scope, attempt.segment) if x.migrated is not None or scope.brought else None,
        attempt.node,
        attempt.waits,
    )
    if scope.body:
        t.add_journal_entry(x, program, scope, entry)
    else:  # the usual case, without a call
        x.journal.append(entry)


def _done(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, result: SegmentResult
) -> None:
    t.record_end(x, program, scope, attempt, result, KIND_DONE)
    if attempt.resume is not None:
        t.count_bytes(x, -len(attempt.resume))
    if attempt.edited is not None or attempt.stop is not None:
        t.drop_edit(x, attempt)
    segment = attempt.segment
    t.close(x, program, scope, segment, PHASE_DONE)
    following = program.following[segment]
    if following is not None:
        scope.phases[program.local[following]] |= LIVE
        t.open_segment(x, program, scope, following)
    elif program.edges_out[segment]:
        t.propagate_resolution(x, program, scope, segment, result.live, by_default=True)
    if scope.unresolved == 0:
        t.scope_done(x, program, scope)


def enforce_journal_limit(t: Transition, x: Execution, program: Program) -> None:
    """Fail a running execution whose journal or retry state has grown too large."""
    entries_max = t.state.limits.journal_max
    unfinished_max = t.state.limits.loop_items_max
    if x.ending or x.status:
        return
    if len(x.journal) > entries_max:
        text = f"execution history is too long: over {entries_max} entries (limit journal_max)"
    elif x.retry_state is not None and x.retry_state.size > unfinished_max:
        text = f"more than {unfinished_max} writes are in doubt or children are unfinished (limit loop_items_max)"
    else:
        return
    t.end(x, program, "failed", StepError("history_too_long", text, None, retryable=False))


def duration_s(result: SegmentResult) -> float:
    """Return how long the steps of a result ran."""
    last: int | None = None
    for start, duration in result.timings.values():
        if last is None or start + duration > last:
            last = start + duration
    return 0.0 if last is None else last / 1e6


def _problem(program: Program, attempt: Attempt, result: SegmentResult, level: int) -> str | None:
    """Return why a result is invalid, or None. Runners execute untrusted code, so every report is checked."""
    steps = program.step_sets[attempt.segment]
    if not steps.issuperset(result.outputs):
        return "the runner reported a step that is not in its segment"
    if not steps.issuperset(result.timings):
        return "the runner timed a step that is not in its segment"
    if result.wait is not None:
        if result.wait.step not in steps:
            return "the runner reported a wait of a step that is not in its segment"
        is_stop = result.wait.kind == BREAKPOINT and level >= BREAKPOINTS_LEVEL
        if is_stop and result.wait.step not in pausable_steps(program, attempt):
            return "the runner stopped at a breakpoint before a step that is past it"
        ask = result.wait.ask
        if ask is not None and (len(ask.values) != len(ask.names) + 1 or 0 < ask.remind_s < REMIND_S_MIN):
            return "the runner reported a question that no approval asks"
        later = () if ask is None else (ask.remind_s, ask.escalate_s)
        for seconds in (result.wait.duration_s, result.wait.until, *later):
            if seconds is not None and not -WAIT_MAX_S <= seconds <= WAIT_MAX_S:  # also rejects NaN
                return f"the runner reported a wait of {seconds} s (limit {WAIT_MAX_S:.0f})"
    if result.spawn is not None:
        if result.spawn.step not in steps:
            return "the runner reported a loop of a step that is not in its segment"
        body = program.segments[attempt.segment].body
        if body is None or body in program.reminders:
            return "the runner reported a loop of a step that has no body"
        if any(len(keys) != len(result.spawn.items) for keys in (result.spawn.keys or {}).values()):
            return "the runner reported policy keys that do not match the loop's items"
    return None
