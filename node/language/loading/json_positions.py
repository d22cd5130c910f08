"""Finds the line and column of a path such as `nodes[3].data.op` in JSON text.

The text is expected to be valid JSON that was parsed earlier. Other text only gives less exact positions.
"""

from __future__ import annotations

import re
from json import JSONDecoder
from typing import NamedTuple

_DECODER = JSONDecoder(strict=False)
_PART = re.compile(r"\.?([^.\[\]]+)|\[(\d+)\]")
_SPACE = re.compile(r"[ \t\r\n]*")
_SCALAR = re.compile(r"[^\s,\]}]*")


class TextPosition(NamedTuple):
    """A line and column, both counted from 1."""

    line: int
    column: int


def parse_path(path: str) -> list[str | int]:
    """Split a path such as `nodes[3].data.op` into `["nodes", 3, "data", "op"]`."""
    return [int(index) if index else name for name, index in _PART.findall(path)]


def position_of_path(text: str, path: str) -> TextPosition | None:
    """Return the position of the value at `path`, or of its deepest existing ancestor.

    Returns None if the path is empty or its first part does not exist.
    """
    offset = _start_of_value(text, 0)
    found = None
    for part in parse_path(path):
        inner = _enter(text, offset, part)
        if inner is None:
            break
        offset = found = inner
    return None if found is None else position_at_offset(text, found)


def position_at_offset(text: str, offset: int) -> TextPosition:
    line_start = text.rfind("\n", 0, offset) + 1
    return TextPosition(text.count("\n", 0, offset) + 1, offset - line_start + 1)


def _start_of_value(text: str, offset: int) -> int:
    match = _SPACE.match(text, offset)
    return match.end() if match else offset


def _enter(text: str, offset: int, part: str | int) -> int | None:
    """Return the offset of a member or item of the value at `offset`."""
    opening = text[offset : offset + 1]
    if opening == "{" and isinstance(part, str):
        return _member(text, offset, part)
    if opening == "[" and isinstance(part, int):
        return _item(text, offset, part)
    return None


def _member(text: str, offset: int, name: str) -> int | None:
    found = None
    offset = _start_of_value(text, offset + 1)
    while text[offset : offset + 1] == '"':
        key, offset = _DECODER.raw_decode(text, offset)
        offset = _start_of_value(text, _start_of_value(text, offset) + 1)
        if key == name:
            found = offset  # the last duplicate wins, as in the loader
        offset = _start_of_value(text, _end_of_value(text, offset))
        if text[offset : offset + 1] != ",":
            break
        offset = _start_of_value(text, offset + 1)
    return found


def _item(text: str, offset: int, index: int) -> int | None:
    offset = _start_of_value(text, offset + 1)
    while text[offset : offset + 1] not in ("]", ""):
        if index == 0:
            return offset
        index -= 1
        offset = _start_of_value(text, _end_of_value(text, offset))
        if text[offset : offset + 1] != ",":
            break
        offset = _start_of_value(text, offset + 1)
    return None


def _end_of_value(text: str, offset: int) -> int:
    depth = 0
    while offset < len(text):
        character = text[offset]
        if character == '"':
            offset = _DECODER.raw_decode(text, offset)[1]
        elif character in "[{":
            depth += 1
            offset += 1
        elif character in "]}":
            if depth == 0:
                return offset
            depth -= 1
            offset += 1
        elif character in ", :\t\r\n":
            if depth == 0:
                return offset
            offset += 1
        else:
            match = _SCALAR.match(text, offset)
            offset = max(match.end() if match else 0, offset + 1)
        if depth == 0:
            return offset
    return offset
