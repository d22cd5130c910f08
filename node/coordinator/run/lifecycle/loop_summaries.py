"""Summarizes loops whose iterations do not fit in the execution's journal.

Successful steps of such a loop leave no entries, and their usage is added to the loop step. The journal gets at most
about 100 progress entries, and failures as long as it is less than half full. Whether to summarize is decided when a
loop starts and again for each body, because retries and nested loops may use more entries than expected.
"""

from __future__ import annotations

from typing import Final

from node.coordinator.run.transition import Transition
from node.coordinator.state.cost.usage import decode_usage, encode_usage, sum_usages
from node.coordinator.state.executions.execution import Attempt, Execution, LoopBody, LoopState, Scope
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_entry, operation_of
from node.coordinator.state.executions.path_meter import PathMeter
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import parent_scope

PROGRESS: Final = "loop_progress"
_OMITTED_KINDS: Final = frozenset(
    {
        EntryKind.SCHEDULED,
        EntryKind.DONE,
        EntryKind.SKIPPED,
        EntryKind.WAITING,
        EntryKind.FIRED,
        EntryKind.LOOP,
        EntryKind.STOPPED,
    }
)
_ENDS: Final = frozenset({EntryKind.DONE, EntryKind.STOPPED})
"""The kinds that are still recorded for a step whose first attempt failed, because that failure was recorded too."""
_PROGRESS_ENTRIES_MAX: Final = 100
_PROGRESS_EVERY_MIN: Final = 1000


def add_journal_entry(
    t: Transition, x: Execution, program: Program, scope: Scope, entry: JournalEntry
) -> None:
    """Append an entry to the journal, unless the enclosing loop is summarized and omits it."""
    if not is_summarized(scope) or (
        (entry.kind not in _OMITTED_KINDS or (entry.kind in _ENDS and entry.attempt > 1))
        and len(x.journal) < t.state.limits.journal_max // 2
    ):
        x.journal.append(entry)
    elif entry.usage is not None:
        parent = parent_scope(x, program, scope)
        loop = parent.attempts.get(program.loop_of[scope.body]) if parent is not None else None
        if loop is not None:
            used = decode_usage(entry.usage)
            if used.meters and loop.loop is not None:  # parallel iterations wait in parallel
                parallel = min(loop.loop.max_concurrency or len(loop.loop.items), len(loop.loop.items))
                for meter in t.state.extensions[PathMeter]:
                    used = meter.share_of_iteration(used, max(parallel, 1))
            loop.used = encode_usage(
                used if loop.used is None else sum_usages((decode_usage(loop.used), used))
            )


def is_summarized(scope: Scope) -> bool:
    """Return whether this scope's successful steps leave no journal entries."""
    return isinstance(scope, LoopBody) and scope.is_summed


def summary_threshold(t: Transition) -> int:
    """Return the journal length above which loops are summarized. The rest is for running and later steps."""
    return t.state.limits.journal_max * 3 // 4


def is_progress_entry(entry: JournalEntry) -> bool:
    """Return whether `record_loop_progress` wrote this entry."""
    return entry.kind == EntryKind.OPERATION and operation_of(entry)["event"] == PROGRESS


def record_loop_progress(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    loop: LoopState,
    *,
    is_due: bool = False,
) -> None:
    """Record the progress of a summarized loop at intervals as its items end, or immediately if `is_due`."""
    items, every = len(loop.items), max(_PROGRESS_EVERY_MIN, -(-len(loop.items) // _PROGRESS_ENTRIES_MAX))
    body = program.segments[attempt.segment].body
    if body is None or is_summarized(scope) or not (is_due or loop.done % every == 0 or loop.done == items):
        return
    entry = operation_entry(
        t.now,
        PROGRESS,
        path=scope.path,
        step=program.last_steps[attempt.segment],
        steps=program.steps_in(body),
        items=items,
        done=items - loop.results.count(b""),  # includes items finished before a retry
        failed=loop.failed,
    )
    x.journal.append(entry)
