"""The arithmetic operations of steps, which depend on the number types of the language version."""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from node.language.values import Value

_Operation = Callable[[Any, Any], Value]


class Arithmetic(NamedTuple):
    """The number types (`kinds`) and operations of a language version. `divide` never gets a zero divisor."""

    kinds: frozenset[type]
    add: _Operation
    subtract: _Operation
    multiply: _Operation
    divide: _Operation


FLOATS: Final = Arithmetic(frozenset({float}), operator.add, operator.sub, operator.mul, operator.truediv)
"""The arithmetic of language version 1, which has only float64."""
