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
    behind: int  # bit set of the steps that succeed for certain where this one runs


class Carried(NamedTuple):
    name: str
    writer: int  # the first step that has changed it
    reader: int


def first_carried(before: Sequence[StateUse], after: Sequence[StateUse]) -> Carried | None:
    """The earliest change by a step `before` that one `after` reads. Both are in the order of the steps."""
    writers: dict[str, int] = {}
    for use in before:
        for name in sorted(use.changes):
            writers.setdefault(name, use.step)
    anew = dict.fromkeys(writers, 0)  # name -> bit set of the steps `after` that change it
    found = []
    for use in after:
        found += [
            Carried(name, writer, use.step)
            for name, writer in writers.items()
            if (name in use.reads or f"any {name.split(' ', 1)[0]}" in use.reads)
            and not anew[name] & use.behind
        ]
        for name in use.changes & anew.keys():
            anew[name] |= 1 << use.step
    return min(found, key=lambda each: each.writer, default=None)


def readers_of_inputs(before: Sequence[StateUse], after: Sequence[StateUse]) -> list[int]:
    """Steps `after` that may read an input as `context.x`: the state has the inputs that it was begun with."""
    changed = {name for use in before for name in use.changes}
    return [
        use.step
        for use in after
        if any(name == "any context" or name.startswith("context ") for name in use.reads - changed)
    ]
