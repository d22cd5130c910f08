"""The lineage response: a tree of lines, flattened into a list."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.features.debugging.recordings.responses import RoundPath, ValueName
from node.schema.json_fields import Count, Doc, Internal, OmitIfEmpty, OmitIfNone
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

    parent: Internal[int]  # index of the line that is derived from this one; -1 for the root
    name: ValueName
    value: Annotated[OmitIfNone[BigValue], Doc("Absent if the value is unknown or too large.")]
    kind: LineageKind
    text: Annotated[str, Doc("A human-readable description of what produced the value.")]
    """The display text: the expression, or `answer of GET /baskets/7`."""
    execution: str
    step: str | None
    path: RoundPath
    event: Count
    read_as: Annotated[
        OmitIfEmpty[str], Doc("The name that the parent line uses for the value, if it differs from `name`.")
    ] = ""
    via: Annotated[
        OmitIfEmpty[tuple[str, ...]], Doc("Steps that only passed the value on, nearest first.")
    ] = ()
    came: Annotated[
        OmitIfEmpty[Count | None], Doc("The event at which the signal arrived or the edit was made.")
    ] = None
    more: Annotated[
        OmitIfEmpty[bool],
        Doc("Whether `from` is truncated. Request the lineage of this line to see the rest."),
    ] = False
    again: Annotated[
        OmitIfEmpty[bool], Doc("Whether the value is expanded at another line of this response.")
    ] = False


class ValueLineage(Struct, frozen=True):
    """The lineage of an expression at event `at`. Each line follows its parent, and siblings are in order."""

    at: int
    lines: list[LineageLine]
