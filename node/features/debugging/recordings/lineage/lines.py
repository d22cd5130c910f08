"""The lineage response: a tree of lines, flattened into a list."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from node.values.fields import BigValue

LineageKind = Literal[
    "expression",  # computed; its children are the values that it read
    "step",  # produced by a step without an expression; its children are the step's inputs
    "python",  # like "step", for a Python or package step
    "input",  # an execution input; for a child execution, traced into the parent
    "signal",
    "answer",  # an external response; its children are the inputs of the request
    "constant",  # a literal in the definition
    "given",  # supplied by a user in place of a step's result
    "edited",  # a dead letter's edited input; its child is the replaced value
    "error",  # a failure that was handled
    "child",  # the output of a child execution; traced into that execution
    "kept",  # carried over by a fork or migration; traced into the fork's source
    "runtime",  # the clock, an id, the number of a round
    "secret",  # never has a value
    "unknown",  # `text` says why
]


class LineageLine(Struct):
    """One value, at the point where it was produced.

    `name` is an expression that evaluates to `value` in `execution` at `event`, in the round `path`, as seen by `step`.
    """

    parent: int  # index of the line that is derived from this one; -1 for the root
    name: str
    value: BigValue | None  # None if unknown or too large to show
    kind: LineageKind
    text: str  # display text: the expression, or `answer of GET /baskets/7`
    execution: str
    step: str | None
    path: tuple[int, ...]
    event: int
    read_as: str = ""  # the parent line's name for it, such as `item.total`, if not `name`
    via: tuple[str, ...] = ()  # the last steps that passed it on unchanged, nearest first
    came: int | None = None  # the event of the signal, or of the edit
    more: bool = False  # its children are truncated; request this line's own lineage
    again: bool = False  # it is expanded at another line of this response


class ValueLineage(Struct, frozen=True):
    """The lineage of an expression at event `at`. Each line follows its parent, and siblings are in order."""

    at: int
    lines: list[LineageLine]
