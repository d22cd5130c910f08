"""Which steps read and change the state that steps share at level 2: variables, context, counter and accumulator."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class StateUse(NamedTuple):
    """Of one step; one of a body counts as its outermost loop. Names are as people read them: `variable 'rate'`,
    `the counter`, and `any variable` for an expression that may read each."""

    step: int
    reads: frozenset[str]
    changes: frozenset[str]
    guaranteed_predecessors: int  # bit set of the steps that succeed for certain where this one runs


class StateDependency(NamedTuple):
    name: str
    writer: int  # the first step that has changed it
    reader: int


def first_state_dependency(before: Sequence[StateUse], after: Sequence[StateUse]) -> StateDependency | None:
    """The earliest change by a step `before` that one `after` reads. Both are in the order of the steps."""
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
    """Steps `after` that may read an input as `context.x`: the state has the inputs that it was begun with."""
    changed = {name for use in before for name in use.changes}
    return [
        use.step
        for use in after
        if any(name == "any context" or name.startswith("context ") for name in use.reads - changed)
    ]
