"""Loops whose rounds do not fit into the history of their execution: they are summed up there.

Steps of such a loop leave no entries when all goes well, and what they used is counted to the loop's own step. How far
the loop is stands there a hundred times at the most, and what failed, while half of the history is free. It is decided
when a loop begins, and again for each of its bodies: retries, and loops inside, may take more than was to be expected.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.coordinator.state.journal import Entry, Kind, operation_entry, operation_of
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Body, Execution, Loop, Scope, parent_scope
from node.coordinator.state.usage import decode_usage, encode_usage, together
from node.coordinator.state.waited import waited_in, with_waited

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

PROGRESS: Final = "loop_progress"
_LEFT_OUT: Final = frozenset(
    {Kind.SCHEDULED, Kind.DONE, Kind.SKIPPED, Kind.WAITING, Kind.FIRED, Kind.LOOP, Kind.STOPPED}
)
_ENDS: Final = frozenset({Kind.DONE, Kind.STOPPED})
"""What became of steps whose first attempt has failed is told, as that was."""
_TOLD_MAX: Final = 100
_TOLD_EVERY: Final = 1000


def note(t: Transition, x: Execution, program: Program, scope: Scope, entry: Entry) -> None:
    """Into the history, unless the loop around is summed up."""
    if not is_summed(scope) or (
        (entry.kind not in _LEFT_OUT or (entry.kind in _ENDS and entry.attempt > 1))
        and len(x.journal) < t.state.limits.journal_max // 2
    ):
        x.journal.append(entry)
    elif entry.usage is not None:
        parent = parent_scope(x, program, scope)
        loop = parent.attempts.get(program.loop_of[scope.body]) if parent is not None else None
        if loop is not None:
            used = decode_usage(entry.usage)
            if used.meters and loop.loop is not None:  # rounds that run side by side wait side by side
                abreast = min(loop.loop.max_concurrency or len(loop.loop.items), len(loop.loop.items))
                used = with_waited(used, waited_in(used) // max(abreast, 1))
            loop.used = encode_usage(used if loop.used is None else together((decode_usage(loop.used), used)))


def is_summed(scope: Scope) -> bool:
    """Do the steps of this scope leave no entries when all goes well?"""
    return isinstance(scope, Body) and scope.is_summed


def room_for_loops(t: Transition) -> int:
    """Entries of a history above which loops are summed up: the rest is for what runs by then, and what follows."""
    return t.state.limits.journal_max * 3 // 4


def told_progress(entry: Entry) -> bool:
    """Is this what `tell_progress` writes?"""
    return entry.kind == Kind.OPERATION and operation_of(entry)["event"] == PROGRESS


def tell_progress(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    loop: Loop,
    *,
    is_due: bool = False,
) -> None:
    """One more item of a loop that is summed up has ended; `is_due`: it is to be told how far the loop is."""
    items, every = len(loop.items), max(_TOLD_EVERY, -(-len(loop.items) // _TOLD_MAX))
    body = program.segments[attempt.segment].body
    if body is None or is_summed(scope) or not (is_due or loop.done % every == 0 or loop.done == items):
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
