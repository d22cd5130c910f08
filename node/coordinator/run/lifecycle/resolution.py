"""Determines which segments run or are skipped after a segment is resolved, and when a scope is done."""

from __future__ import annotations

from collections.abc import Collection

from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.lifecycle.activation import open_segment
from node.coordinator.run.lifecycle.attempts import close_attempt, drop_edit, leave_active, record_end
from node.coordinator.run.lifecycle.loop_summaries import add_journal_entry
from node.coordinator.run.lifecycle.termination import finish, settle
from node.coordinator.run.retries.in_doubt_writes import has_used_its_key, note_doubt
from node.coordinator.run.retries.saved_progress import drop_resume, save_outcome
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import (
    LIVE,
    PHASE_MASK,
    Attempt,
    Execution,
    Scope,
    SegmentPhase,
)
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import is_doomed
from node.language.messages import SegmentResult, StepError


def propagate_resolution(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    segment: int,
    live: Collection[int],
    *,
    by_default: bool,
) -> None:
    """Open or skip the segments that this segment's resolution decides. Skipping cascades without recursion.

    The edges in `live` are live. With `by_default`, so are all unconditional edges.
    """
    live = frozenset(live)  # a step can have thousands of edges
    if t.observer is not None:
        t.observer.branches_chosen(scope, segment, live, by_default)
    if program.chooses[segment] and (scope.body == 0 or scope.chosen is not None):
        note_chosen(scope, program, segment, live, by_default=by_default)
    runs: list[int] = []
    stack: list[tuple[int, Collection[int], bool]] = [(segment, live, by_default)]
    phases, races = scope.phases, program.races
    winners: dict[int, int] = {}
    while stack:
        source, live_out, default = stack.pop()
        for edge in program.edges_out[source]:
            target = edge.target
            local = program.local[target]
            if races and (phases[local] & PHASE_MASK or (target in races and phases[local] & LIVE)):
                continue  # The target was cancelled, or it is a race that has a winner.
            if edge.flow and ((default and edge.live_by_default) or edge.number in live_out):
                phases[local] |= LIVE
                if target in races:
                    scope.joins.pop(target, None)
                    winners[target] = source
                    runs.append(target)
                    continue
            degree = program.in_degree[target]
            if degree > 1:
                left = scope.joins.get(target, degree) - 1
                if left:
                    scope.joins[target] = left
                    continue
                del scope.joins[target]
            if phases[local] & LIVE or not program.flow_in[target]:
                runs.append(target)
                continue
            phases[local] = SegmentPhase.SKIPPED
            scope.unresolved -= 1
            add_journal_entry(
                t, x, program, scope, JournalEntry(EntryKind.SKIPPED, t.now, target, scope.path)
            )
            stack.append((target, (), False))
    runs.sort()
    for target in runs:
        open_segment(t, x, program, scope, target)
    for race, winner in winners.items():
        t.decide_race(x, program, scope, race, winner)


def scope_done(t: Transition, x: Execution, program: Program, scope: Scope) -> None:
    """Complete the execution or loop body whose segments are all resolved."""
    if isinstance(scope, Execution):
        if x.saga is None:
            finish(t, x, "completed")
        else:
            t.conclude(x, program, "completed", None)
        return
    result = program.body_result(scope.body, scope.outputs)
    t.body_ended(x, program, scope, NIL if result is None else result, None)


def note_chosen(
    scope: Scope, program: Program, segment: int, live: Collection[int], *, by_default: bool
) -> None:
    """Store the branches that a finished segment took, which `reopen` cannot tell from the phases.

    These are the live conditional edges, and `~segment` if the unconditional edges were not live.
    """
    noted = [
        edge.number for edge in program.edges_out[segment] if not edge.live_by_default and edge.number in live
    ]
    if not by_default:
        noted.append(~segment)
    if noted:
        scope.chosen = scope.chosen or []
        scope.chosen += noted


def reopen(t: Transition, x: Execution, program: Program, scope: Scope) -> None:
    """Continue a scope from its done and skipped segments. All others start again."""
    if t.observer is not None:
        t.observer.scope_reopening(scope)
    chosen = frozenset(scope.chosen or ())
    phases = scope.phases
    left: dict[int, int] = {}
    settled: list[int] = []
    winners: dict[int, int] = {}
    for segment, body in enumerate(program.scope_of):
        if body == scope.body:
            if phases[program.local[segment]] & PHASE_MASK in (SegmentPhase.DONE, SegmentPhase.SKIPPED):
                settled.append(segment)
            else:
                left[segment] = program.in_degree[segment]
                phases[program.local[segment]] = SegmentPhase.UNRESOLVED
    for source in settled:
        is_done = phases[program.local[source]] & PHASE_MASK == SegmentPhase.DONE
        by_default = ~source not in chosen
        for edge in program.edges_out[source]:
            if edge.target not in left:
                continue
            left[edge.target] -= 1
            is_live = (edge.live_by_default and by_default) or edge.number in chosen
            if is_done and edge.flow and is_live:
                phases[program.local[edge.target]] |= LIVE
                if edge.target in program.races:
                    winners.setdefault(edge.target, source)
    left |= dict.fromkeys(winners, 0)
    scope.unresolved = len(left)
    scope.joins = {s: n for s, n in left.items() if 0 < n < program.in_degree[s]}
    decided = [segment for segment, count in left.items() if count == 0]
    runs = [s for s in decided if phases[program.local[s]] & LIVE or not program.flow_in[s]]
    skipped = frozenset(decided).difference(runs)
    for segment in decided:
        if segment in skipped:
            phases[program.local[segment]] = SegmentPhase.SKIPPED
            scope.unresolved -= 1
            add_journal_entry(
                t, x, program, scope, JournalEntry(EntryKind.SKIPPED, t.now, segment, scope.path)
            )
            propagate_resolution(t, x, program, scope, segment, (), by_default=False)
    for segment in runs:
        open_segment(t, x, program, scope, segment)
    for race, winner in winners.items():
        t.decide_race(x, program, scope, race, winner)
    if scope.unresolved == 0:
        scope_done(t, x, program, scope)


def report_late(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, result: SegmentResult
) -> None:
    """Apply a result whose execution, loop body or part is ending. Finished work is stored, but nothing follows."""
    finished = result.error is None and result.wait is None and result.spawn is None
    if finished and attempt.segment in program.restarts:
        finished = False  # A retry has to reach the restart again.
        t.recorder.record_report()  # The journal will show a stopped step, so it cannot stand for the report.
    kind = EntryKind.DONE if finished else EntryKind.STOPPED
    if finished and program.chooses[attempt.segment] and (scope.body == 0 or scope.chosen is not None):
        note_chosen(scope, program, attempt.segment, frozenset(result.live), by_default=True)
    record_end(t, x, program, scope, attempt, result, kind)
    phase = SegmentPhase.DONE if finished else SegmentPhase.FAILED
    close_attempt(
        t, x, program, scope, attempt.segment, SegmentPhase.SKIPPED if attempt.is_cancelled else phase
    )
    if not finished:
        save_outcome(t, x, scope, attempt)
    drop_resume(t, x, attempt)
    drop_edit(t, x, attempt)
    if attempt.is_cancelled and not x.ending and not is_doomed(x, program, scope):
        propagate_resolution(t, x, program, scope, attempt.segment, (), by_default=False)
        if scope.unresolved == 0:
            scope_done(t, x, program, scope)
        t.advance_cleanup(x, program)
    else:
        settle(t, x, program, scope)


def store_shared_state(t: Transition, x: Execution, scope: Scope, state: bytes) -> None:
    """Store the variables and counters as a task left them.

    Those of a failed task count only if an error port handles the failure, so a retry starts from the same state.
    """
    if not (scope.body and (x.saga is not None or t.state.definitions[x.plan].program.reminders)):
        # A body only reads the state, and a reminder or a handler may report after other steps have changed it.
        t.count_bytes(x, len(state) - len(x.shared or b""))
        x.shared = state


def withdraw(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Close an active attempt that was never dispatched, because its execution or loop body is ending."""
    if has_used_its_key(x, attempt):
        note_doubt(t, x, program, scope, attempt, None)
    leave_active(t, x, program, attempt)
    report_late(
        t,
        x,
        program,
        scope,
        attempt,
        SegmentResult({}, (), None, {}, StepError("cancelled", "not started", None)),
    )
