"""Determines which segments run or are skipped after a segment is resolved, and when a scope is done."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from node.coordinator.run.encoded_values import NIL
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import LIVE, PHASE_MASK, Execution, Scope, SegmentPhase

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition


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
    if program.chooses[segment] and (scope.body == 0 or scope.chosen is not None):
        note_chosen(scope, program, segment, live, by_default=by_default)
    runs: list[int] = []
    stack: list[tuple[int, Collection[int], bool]] = [(segment, live, by_default)]
    phases = scope.phases
    while stack:
        source, live_out, default = stack.pop()
        for edge in program.edges_out[source]:
            target = edge.target
            local = program.local[target]
            if edge.flow and ((default and edge.live_by_default) or edge.number in live_out):
                phases[local] |= LIVE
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
            t.add_journal_entry(x, program, scope, JournalEntry(EntryKind.SKIPPED, t.now, target, scope.path))
            stack.append((target, (), False))
    runs.sort()
    for target in runs:
        t.open_segment(x, program, scope, target)


def scope_done(t: Transition, x: Execution, program: Program, scope: Scope) -> None:
    """Complete the execution or loop body whose segments are all resolved."""
    if isinstance(scope, Execution):
        t.finish(x, "completed")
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
    chosen = frozenset(scope.chosen or ())
    phases = scope.phases
    left: dict[int, int] = {}
    settled: list[int] = []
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
    scope.unresolved = len(left)
    scope.joins = {s: n for s, n in left.items() if 0 < n < program.in_degree[s]}
    decided = [segment for segment, count in left.items() if count == 0]
    runs = [s for s in decided if phases[program.local[s]] & LIVE or not program.flow_in[s]]
    skipped = frozenset(decided).difference(runs)
    for segment in decided:
        if segment in skipped:
            phases[program.local[segment]] = SegmentPhase.SKIPPED
            scope.unresolved -= 1
            t.add_journal_entry(
                x, program, scope, JournalEntry(EntryKind.SKIPPED, t.now, segment, scope.path)
            )
            t.propagate_resolution(x, program, scope, segment, (), by_default=False)
    for segment in runs:
        t.open_segment(x, program, scope, segment)
    if scope.unresolved == 0:
        t.scope_done(x, program, scope)
