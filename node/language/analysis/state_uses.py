"""Describes which steps read and write shared state in language version 2.

The shared state consists of the variables, context, counter and accumulator.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class StateUse(NamedTuple):
    """The shared state that one step reads and writes. A step in a loop body counts as its outermost loop.

    The names are user-facing: `variable 'rate'`, `the counter`, or `any variable` for an expression that may read all
    of them.
    """

    step: int
    reads: frozenset[str]
    changes: frozenset[str]
    guaranteed_predecessors: int  # Bit set of the steps that must have succeeded if this one runs.


class StateDependency(NamedTuple):
    name: str
    writer: int  # the first step that has changed it
    reader: int


def first_state_dependency(before: Sequence[StateUse], after: Sequence[StateUse]) -> StateDependency | None:
    """Return the earliest write by a step in `before` that a step in `after` reads. Both are in step order."""
    writers: dict[str, int] = {}
    for use in before:
        for name in sorted(use.changes):
            writers.setdefault(name, use.step)
    overwritten_by = dict.fromkeys(writers, 0)  # name -> bit set of the steps `after` that change it
    found = []
    for use in after:
        found += [
            StateDependency(name, writer, use.step)
            for name, writer in writers.items()
            if (name in use.reads or f"any {name.split(' ', 1)[0]}" in use.reads)
            and not overwritten_by[name] & use.guaranteed_predecessors
        ]
        for name in use.changes & overwritten_by.keys():
            overwritten_by[name] |= 1 << use.step
    return min(found, key=lambda each: each.writer, default=None)


def readers_of_inputs(before: Sequence[StateUse], after: Sequence[StateUse]) -> list[int]:
    """Return the steps in `after` that may read an input as `context.x`.

    They matter because the shared state retains the inputs that it was created with.
    """
    changed = {name for use in before for name in use.changes}
    return [
        use.step
        for use in after
        if any(name == "any context" or name.startswith("context ") for name in use.reads - changed)
    ]
