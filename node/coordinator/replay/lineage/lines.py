"""An origin as it is answered: a tree of lines, as a list."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from node.values.fields import BigValue

LineageKind = Literal[
    "expression",  # computed; below it is what it read
    "step",  # made by a step that has no expression for it; below it is what the step got
    "python",  # likewise, by code: a Python step, or one of a package
    "input",  # of the execution; of a child, below it is what its parent has read for it
    "signal",
    "answer",  # from outside; below it is what the request was made of
    "constant",  # of the definition
    "given",  # by a person, in place of a step's result
    "edited",  # a person's input for a dead letter; below it is what it replaced
    "error",  # a failure that was handled
    "child",  # the output of another execution; below it is its origin there
    "kept",  # brought by a fork or a migration; below it is its origin in the execution that was forked
    "runtime",  # the clock, an id, the number of a round
    "secret",  # never with a value
    "unknown",  # `text` says why
]


class LineageLine(Struct):
    """One value, where it was made. `name` is an expression that gives `value` in `execution` at `event`, in the round
    `path`, as `step` sees it."""

    parent: int  # the place in `Origin.lines` of the line that comes from it; -1: it is the first
    name: str
    value: BigValue | None  # None: it is not known, or too big to be shown
    kind: LineageKind
    text: str  # for people: the expression, or `answer of GET /baskets/7`
    execution: str
    step: str | None
    path: tuple[int, ...]
    event: int
    read_as: str = ""  # what the line above calls it, if not `name`: `item.total`
    via: tuple[str, ...] = ()  # the last steps that have only passed it on, the nearest first
    came: int | None = None  # the event of the signal, or of the edit
    more: bool = False  # a bound has cut short what is below it: ask for the origin of this line
    again: bool = False  # it is unfolded at another line of this answer


class ValueLineage(Struct, frozen=True):
    """Of an expression at the event `at`. A line comes after its parent, and those of one parent are in their order."""

    at: int
    lines: list[LineageLine]
