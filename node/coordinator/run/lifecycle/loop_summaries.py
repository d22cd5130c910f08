"""Loops whose rounds do not fit into the history of their execution: they are summed up there.

Steps of such a loop leave no entries when all goes well, and what they used is counted to the loop's own step. How far
the loop is stands there a hundred times at the most, and what failed, while half of the history is free. It is decided
when a loop begins, and again for each of its bodies: retries, and loops inside, may take more than was to be expected.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.coordinator.state.cost.usage import decode_usage, encode_usage, sum_usages
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_entry, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.region_latency import region_wait_in, with_region_wait
from node.coordinator.state.state import Attempt, Execution, LoopBody, LoopState, Scope, parent_scope

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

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
"""What became of steps whose first attempt has failed is told, as that was."""
_PROGRESS_ENTRIES_MAX: Final = 100
_PROGRESS_EVERY_MIN: Final = 1000


def add_journal_entry(
    t: Transition, x: Execution, program: Program, scope: Scope, entry: JournalEntry
) -> None:
    """Into the history, unless the loop around is summed up."""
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
            if used.meters and loop.loop is not None:  # rounds that run side by side wait side by side
                parallel = min(loop.loop.max_concurrency or len(loop.loop.items), len(loop.loop.items))
                used = with_region_wait(used, region_wait_in(used) // max(parallel, 1))
            loop.used = encode_usage(
                used if loop.used is None else sum_usages((decode_usage(loop.used), used))
            )


def is_summarized(scope: Scope) -> bool:
    """Do the steps of this scope leave no entries when all goes well?"""
    return isinstance(scope, LoopBody) and scope.is_summed


def summary_threshold(t: Transition) -> int:
    """Entries of a history above which loops are summed up: the rest is for what runs by then, and what follows."""
    return t.state.limits.journal_max * 3 // 4


def is_progress_entry(entry: JournalEntry) -> bool:
    """Is this what `tell_progress` writes?"""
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
    """One more item of a loop that is summed up has ended; `is_due`: it is to be told how far the loop is."""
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
        done=items - loop.results.count(b""),  # with those that were done before it failed
        failed=loop.failed,
    )
    x.journal.append(entry)
