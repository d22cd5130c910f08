"""What steps that calculate do it with: the levels of the language have different numbers."""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from node.language.values import Value

_Operation = Callable[[Any, Any], Value]


class Arithmetic(NamedTuple):
    """`kinds` are the types that are numbers; `divide` gets no zero to divide by."""

    kinds: frozenset[type]
    add: _Operation
    subtract: _Operation
    multiply: _Operation
    divide: _Operation


FLOATS: Final = Arithmetic(frozenset({float}), operator.add, operator.sub, operator.mul, operator.truediv)
"""Level 1 knows float64 only."""
