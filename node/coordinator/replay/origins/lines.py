"""An origin as it is answered: a tree of lines."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

Kind = Literal[
    "expression",  # computed; `from_` is what it read
    "step",  # made by a step that has no expression for it; `from_` is what the step got
    "python",  # likewise, by code: a Python step, or one of a package
    "input",  # of the execution, as it was started
    "signal",
    "answer",  # from outside
    "constant",  # of the definition
    "given",  # by a person, in place of a step's result
    "edited",  # a person's input for a dead letter; `from_` is what it replaced
    "error",  # the failure that an error port has taken
    "child",  # the output of another execution
    "kept",  # brought by a fork, a retry or a migration
    "runtime",  # the clock, chance, an id, the number of a round
    "unknown",  # `text` says why
]


class Line(Struct, rename={"from_": "from"}):
    """One value, and what made it. `name` is an expression that gives `value` in `execution` at `event`, in the round
    `path`, as `step` sees it."""

    name: str
    value: bytes | None  # by `Reading.sealed`; None: it is not known, or too big to be shown
    kind: Kind
    text: str  # for people: the expression, or `answer of GET /baskets/7`
    execution: str
    step: str | None
    path: tuple[int, ...]
    event: int
    from_: list[Line] = []
    more: bool = False  # a bound has cut `from_` short: ask for the origin of this line
    again: bool = False  # it is unfolded at another line of this answer


class Origin(Struct, frozen=True):
    """Of an expression at the event `at`."""

    at: int
    origin: Line
