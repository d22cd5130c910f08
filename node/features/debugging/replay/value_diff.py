"""Finds the fields in which two values differ, and names each by its expression path. Pure.

Values are equal if they are equal as JSON: `1` equals `1.0`, `0` equals `-0`, and NaN equals NaN, but `true` does not
equal `1`. Field order is ignored. Inserting or removing an array element is one difference, because the later elements
have only moved.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from difflib import SequenceMatcher
from itertools import islice, zip_longest
from typing import Any, Final, NamedTuple

from node.features.debugging.replay.quotations import QUOTING, only_quotes
from node.features.debugging.replay.verdicts import FieldDifference
from node.language.values import (
    Bytes,
    Int64,
    JsonNumber,
    MapSlice,
    NilSlice,
    SliceMap,
    StringPtr,
    StringSlice,
    Value,
    time_rfc3339,
    to_int_if_exact,
    to_json,
)

fields_max: Final = 20
"""The most differing fields that are listed. The rest are only counted."""
fields_counted_max: Final = 10_000
field_chars_max: Final = 2000
"""The approximate length limit for each side of a field. Omitted text is shown as `…`."""
_SHOWN_DEPTH_MAX: Final = 16
_NAME_CHARS_MAX: Final = 200
_ALIGNED_MAX: Final = 500
"""The most elements aligned between two arrays' first and last difference. Longer runs are compared by index."""
_BEFORE_CHARS: Final = 40
"""The number of characters shown before the first difference of two long strings."""

_NAME: Final = re.compile(r"[A-Za-z_$][A-Za-z0-9_$]*")
_ABSENT: Final[Any] = object()
_SIMPLE: Final = frozenset({str, float, bool, type(None), dict, list, int, Bytes})

_FieldPath = tuple["_FieldPath", str | int] | None
_Pair = tuple[_FieldPath, Value, Value]
_Block = tuple[int, int, int, int]
"""Corresponding ranges of two arrays: old start, old end, new start, new end."""


class ValueDiff(NamedTuple):
    """The differences between two values, falsy if there are none.

    `more` counts the unlisted fields, up to `fields_counted_max`.
    """

    fields: tuple[FieldDifference, ...] = ()
    more: int = 0

    def __bool__(self) -> bool:
        return bool(self.fields)


SAME: Final = ValueDiff()


class AuthoredObject(NamedTuple):
    """An object whose own fields are never treated as quotations of the workflow. Nested fields still may be."""

    members: dict[str, Value]


def diff_values(
    was: Value, would_be: Value, *, renamed: Mapping[str, str] | None = None, most: int = fields_max
) -> ValueDiff:
    """Return the differences, in field order. Indexes refer to `would_be`, except for elements only in `was`.

    If `renamed` (old step ID to new ID) is given, fields that only quote the workflow are ignored (`quotations.py`).
    """
    found = _differing_pairs(was, would_be, renamed)
    fields = tuple([_field(*pair) for pair in islice(found, most)])
    return ValueDiff(fields, sum(1 for _ in islice(found, fields_counted_max))) if fields else SAME


def is_same(was: Value, would_be: Value) -> bool:
    """Return whether `diff_values` would find no difference."""
    return next(_differing_pairs(was, would_be, None), None) is None


def _differing_pairs(was: Value, would_be: Value, renamed: Mapping[str, str] | None) -> Iterator[_Pair]:
    stack: list[Iterator[_Pair]] = [iter([(None, was, would_be)])]
    while stack:
        for place, old, new in stack[-1]:
            if old is new:
                continue
            may_quote = type(new) is not AuthoredObject
            old, new = _unwrap(old), _unwrap(new)
            kind = type(old)
            if kind is type(new) and (kind is dict or kind is list):
                ids = renamed if may_quote else None
                stack.append(_members(place, old, new, ids) if kind is dict else _elements(place, old, new))
                break
            if not _is_same_leaf(old, new):
                yield place, old, new
        else:
            stack.pop()


def _unwrap(value: Value) -> Value:
    """Remove the outermost wrapper type of language version 1. Nested values may still be wrapped."""
    kind = type(value)
    if kind in _SIMPLE:
        return value
    if kind is AuthoredObject:
        return value.members
    if kind is MapSlice or kind is SliceMap or kind is StringSlice:
        return value.items
    if kind is JsonNumber:
        try:
            return int(value.text)
        except ValueError:
            return float(value.text or "0")
    if kind is StringPtr:
        return value.value
    if kind is datetime:
        return time_rfc3339(value)
    return None if kind is NilSlice else int(value) if kind is Int64 else value


def _is_same_leaf(old: Value, new: Value) -> bool:
    if (type(old) is bool) != (type(new) is bool):
        return False
    return bool(old == new or (old != old and new != new))


def _members(
    place: _FieldPath, old: dict[str, Value], new: dict[str, Value], renamed: Mapping[str, str] | None
) -> Iterator[_Pair]:
    for name, value in new.items():
        may_quote = name in QUOTING and name in old
        if not (may_quote and renamed is not None and only_quotes(name, old, new, renamed)):
            yield (place, name), old.get(name, _ABSENT), value
    for name, value in old.items():
        if name not in new:
            yield (place, name), value, _ABSENT


def _elements(place: _FieldPath, old: list[Value], new: list[Value]) -> Iterator[_Pair]:
    try:
        blocks = [(0, len(old), 0, len(new))] if old == new else _aligned(old, new)
    except RecursionError:  # a body written as a string may nest deeper than values can
        blocks = [(0, len(old), 0, len(new))]
    for old_from, old_to, new_from, new_to in blocks:
        for was_at, at in zip_longest(range(old_from, old_to), range(new_from, new_to)):
            if at is None:
                yield (place, was_at), old[was_at], _ABSENT
            else:
                yield (place, at), _ABSENT if was_at is None else old[was_at], new[at]


def _aligned(old: list[Value], new: list[Value]) -> list[_Block]:
    """Align two arrays. Python's `==`, where `True == 1`, is safe here because each pair is compared again later."""
    start, old_end, new_end = 0, len(old), len(new)
    while start < min(old_end, new_end) and old[start] == new[start]:
        start += 1
    while start < min(old_end, new_end) and old[old_end - 1] == new[new_end - 1]:
        old_end, new_end = old_end - 1, new_end - 1
    blocks = [(0, start, 0, start)]
    for old_from, old_to, new_from, new_to in _blocks(old[start:old_end], new[start:new_end]):
        blocks.append((start + old_from, start + old_to, start + new_from, start + new_to))
    return [*blocks, (old_end, len(old), new_end, len(new))]


def _blocks(old: list[Value], new: list[Value]) -> list[_Block]:
    """Align by index, unless allowing for moved elements gives fewer differences."""
    by_index = [(0, len(old), 0, len(new))]
    if not old or not new or not 1 < max(len(old), len(new)) <= _ALIGNED_MAX:
        return by_index
    old_keys, new_keys = [_key(each) for each in old], [_key(each) for each in new]
    found = SequenceMatcher(None, old_keys, new_keys).get_opcodes()
    unlike = sum([max(to - at, end - begin) for how, at, to, begin, end in found if how != "equal"])
    if unlike >= sum([one != other for one, other in zip_longest(old_keys, new_keys)]):
        return by_index
    return [(at, to, begin, end) for _, at, to, begin, end in found]


def _key(value: Value) -> bytes:
    return hashlib.sha256(json.dumps(to_json(value), sort_keys=True).encode()).digest()


# --- display ------------------------------------------------------------------------------------------------


def _field(place: _FieldPath, old: Value, new: Value) -> FieldDifference:
    if type(old) is str and type(new) is str and max(len(old), len(new)) > field_chars_max:
        skipped = max(0, _first_mismatch(old, new) - _BEFORE_CHARS)
        if skipped:
            old, new = (f"…{text[skipped : skipped + field_chars_max]}" for text in (old, new))
    return FieldDifference(
        place=_format_path(place),
        was=None if old is _ABSENT else preview_value(old),
        would_be=None if new is _ABSENT else preview_value(new),
        only="would_be" if old is _ABSENT else "was" if new is _ABSENT else None,
    )


def _first_mismatch(old: str, new: str) -> int:
    low, high = 0, min(len(old), len(new))
    while low < high:
        middle = (low + high + 1) // 2
        low, high = (middle, high) if old[low:middle] == new[low:middle] else (low, middle - 1)
    return low


def _format_path(place: _FieldPath) -> str:
    parts = []
    while place is not None:
        place, last = place
        if isinstance(last, int):
            parts.append(f"[{last}]")
        elif len(last) <= _NAME_CHARS_MAX and _NAME.fullmatch(last):
            parts.append(f".{last}")
        else:
            parts.append(f"[{json.dumps(_truncate(last, _NAME_CHARS_MAX), ensure_ascii=False)}]")
    return "".join(reversed(parts)).removeprefix(".")


def preview_value(value: Value) -> Any:
    """Return JSON-serializable data of limited size. A large file is shown as its size and SHA-256."""
    return _Previewer().of(value, _SHOWN_DEPTH_MAX)


class _Previewer:
    def __init__(self) -> None:
        self._left = field_chars_max

    def of(self, value: Value, depth: int) -> Any:
        value = _unwrap(value)
        self._left -= 4
        if type(value) is str:
            return self._text(value)
        if type(value) is Bytes:
            return self._file(value)
        if type(value) is list:
            items: list[Any] = []
            for item in value:
                if self._left <= 0 or not depth:
                    return [*items, f"… {len(value) - len(items)} more"]
                items.append(self.of(item, depth - 1))
            return items
        if type(value) is dict:
            members: dict[str, Any] = {}
            for at, (name, item) in enumerate(value.items()):
                if self._left <= 0 or not depth:
                    return members | {"…": f"{len(value) - at} more"}
                name = self._text(name)
                members[name] = self.of(item, depth - 1)
            return members
        if type(value) is int:
            self._left -= value.bit_length() // 3
        return to_json(to_int_if_exact(value) if type(value) is float else value)

    def _text(self, text: str) -> str:
        text = _truncate(text, max(self._left, _BEFORE_CHARS))
        self._left -= len(text)
        return text

    def _file(self, file: Bytes) -> Any:
        labels = {"type": file.type, "name": file.name}
        metadata = {name: self._text(label) for name, label in labels.items() if label is not None}
        size = len(file.data)
        if size * 4 // 3 <= self._left:
            self._left -= size * 4 // 3
            return to_json(Bytes(file.data)) | metadata
        self._left -= 100
        return {"$bytes": "…", **metadata, "size": size, "sha256": hashlib.sha256(file.data).hexdigest()}


def _truncate(text: str, most: int) -> str:
    return text if len(text) <= most else f"{text[:most]}…"
