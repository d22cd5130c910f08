"""Sorts the elements of an array by their keys, for the function `sort` and the step of that name."""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from datetime import datetime
from functools import cmp_to_key
from typing import Any, Final

from node.language.v2.expressions.operators import less
from node.language.v2.expressions.scope import ExpressionError, emulate_release_0_1
from node.language.values import Value

_NUMBERS: Final = frozenset({float, int})


def has_native_order(values: Sequence[Value]) -> bool:
    """Return whether the values are all numbers, strings or dates, and Python's `<` puts them in a total order."""
    types = set(map(type, values))
    if types <= _NUMBERS:
        return not any(map(operator.ne, values, values, strict=True))  # NaN
    return types in ({str}, {datetime})


def sorted_by(keys: Sequence[Value], items: Sequence[Value], order: Value) -> list[Value]:
    """Sort the items stably by their keys. Nulls are smallest, followed by empty strings.

    Raises `ExpressionError` for keys of mixed types.
    """
    if order not in ("asc", "desc"):
        raise ExpressionError('the order is "asc" or "desc"')
    is_descending = order == "desc"
    runs = _natively_ordered_runs(keys)
    if runs is None:
        sign = -1 if is_descending else 1
        key: Callable[[int], Any] = cmp_to_key(
            lambda left, right: sign * compare_keys(keys[left], keys[right])
        )
        return [items[at] for at in sorted(range(len(keys)), key=key)]
    runs[-1].sort(key=keys.__getitem__, reverse=is_descending)
    return [items[at] for run in (runs[::-1] if is_descending else runs) for at in run]


def _natively_ordered_runs(keys: Sequence[Value]) -> list[list[int]] | None:
    """Return the positions of each kind of empty key, and then of the other keys.

    Return None if Python cannot order the other keys as `compare_keys` does.
    """
    if has_native_order(keys):
        return [list(range(len(keys)))]
    nulls: list[int] = []
    blanks: list[int] = []
    others: list[int] = []
    for at, key in enumerate(keys):
        (nulls if key is None else blanks if key == "" else others).append(at)
    filled = [keys[at] for at in others]
    if not has_native_order(filled) or (blanks and filled and not _follows_blank(filled[0])):
        return None
    return [nulls, blanks, others]


def _follows_blank(key: Value) -> bool:
    """Return whether a key sorts after "". A number does, because a column of numbers may have empty cells."""
    return type(key) is str or (type(key) in (float, int) and not emulate_release_0_1.get())


def compare_keys(left: Value, right: Value) -> int:
    """Return -1, 0 or 1 for the order of two keys. Raises `ExpressionError` if they have none."""
    if left is None or right is None:
        return (left is not None) - (right is not None)
    if left == "" and right != "" and _follows_blank(right):
        return -1
    if right == "" and left != "" and _follows_blank(left):
        return 1
    if type(left) in _NUMBERS and type(right) in _NUMBERS:  # `less` rounds, so it is not transitive.
        return bool(left > right) - bool(left < right)
    if less(left, right):
        return -1
    return 1 if less(right, left) else 0
