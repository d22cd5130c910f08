"""Truncates long values for display. Paths into the result are also valid in the original value."""

from __future__ import annotations

from itertools import islice
from typing import Final

from node.language.values import Bytes, MapSlice, SliceMap, StringSlice, Value

shown_chars_max: Final = 2000
shown_elements_max: Final = 100
shown_fields_max: Final = 500
shown_file_bytes_max: Final = 48 * 1024
shown_depth_max: Final = 40
_PART_CHARS: Final = 20  # the size charged for a number or a pair of brackets


class ValueTruncator:
    """Truncates the values of one response. `is_truncated` records whether anything was omitted."""

    def __init__(self) -> None:
        self.is_truncated = False
        self._chars_left = 0

    def truncate(self, value: Value, chars_max: int) -> Value:
        """Return the value shortened to about `chars_max` characters."""
        self._chars_left = chars_max
        return self._truncate(value, 0)

    def _truncate(self, value: Value, depth: int) -> Value:
        self._chars_left -= _PART_CHARS
        if type(value) in (MapSlice, SliceMap, StringSlice):
            value = value.items
        if type(value) is str:
            return self._text(value, self._chars_left if depth == 0 else shown_chars_max)
        if type(value) is Bytes:
            return self._file(value)
        if type(value) is list:
            return [
                self._truncate(item, depth + 1)
                for item in self._take_within_budget(value, shown_elements_max, depth)
            ]
        if type(value) is dict:
            keys = self._take_within_budget(value, shown_fields_max, depth)
            return {self._text(key, shown_chars_max): self._truncate(value[key], depth + 1) for key in keys}
        return value

    def _take_within_budget(self, parts: list[Value] | dict[str, Value], limit: int, depth: int) -> Value:
        """Yield the elements or keys that fit in the remaining budget.

        Object keys may exceed the budget slightly, because users mostly look for field names.
        """
        overdrawn = -shown_fields_max * _PART_CHARS if type(parts) is dict else 0
        count = 0
        for part in islice(parts, limit if depth < shown_depth_max else 0):
            if self._chars_left <= overdrawn:
                break
            count += 1
            yield part
        self.is_truncated = self.is_truncated or count < len(parts)

    def _text(self, text: str, limit: int) -> str:
        limit = max(min(limit, self._chars_left), 100)
        self._chars_left -= min(len(text), limit)
        if len(text) <= limit:
            return text
        self.is_truncated = True
        return text[:limit] + "…"

    def _file(self, file: Bytes) -> Value:
        if len(file.data) <= min(shown_file_bytes_max, self._chars_left):
            self._chars_left -= len(file.data)
            return file
        self.is_truncated = True
        return {"name": file.name, "type": file.type, "size": float(len(file.data))}
