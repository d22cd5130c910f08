"""Long values made short enough to be shown. What is left keeps its shape: paths into it are paths into the whole."""

from __future__ import annotations

from itertools import islice
from typing import Final

from workflow.values import Bytes, MapSlice, SliceMap, StringSlice, Value

shown_chars_max: Final = 2000
shown_elements_max: Final = 100
shown_fields_max: Final = 500
shown_file_bytes_max: Final = 48 * 1024
shown_depth_max: Final = 40
_PART_CHARS: Final = 20  # what a number or a pair of brackets counts as


class Cutter:
    """For the values of one answer. `is_cut`: something of them was left out."""

    def __init__(self) -> None:
        self.is_cut = False
        self._left = 0

    def cut(self, value: Value, chars_max: int) -> Value:
        """About so many characters of it."""
        self._left = chars_max
        return self._cut(value, 0)

    def _cut(self, value: Value, depth: int) -> Value:
        self._left -= _PART_CHARS
        if type(value) in (MapSlice, SliceMap, StringSlice):
            value = value.items
        if type(value) is str:
            return self._text(value, self._left if depth == 0 else shown_chars_max)
        if type(value) is Bytes:
            return self._file(value)
        if type(value) is list:
            return [self._cut(item, depth + 1) for item in self._some(value, shown_elements_max, depth)]
        if type(value) is dict:
            keys = self._some(value, shown_fields_max, depth)
            return {self._text(key, shown_chars_max): self._cut(value[key], depth + 1) for key in keys}
        return value

    def _some(self, parts: list[Value] | dict[str, Value], most: int, depth: int) -> Value:
        """Fields go on a little when elements have ended: they are what people look for."""
        overdrawn = -shown_fields_max * _PART_CHARS if type(parts) is dict else 0
        count = 0
        for part in islice(parts, most if depth < shown_depth_max else 0):
            if self._left <= overdrawn:
                break
            count += 1
            yield part
        self.is_cut = self.is_cut or count < len(parts)

    def _text(self, text: str, most: int) -> str:
        most = max(min(most, self._left), 100)
        self._left -= min(len(text), most)
        if len(text) <= most:
            return text
        self.is_cut = True
        return text[:most] + "…"

    def _file(self, file: Bytes) -> Value:
        if len(file.data) <= min(shown_file_bytes_max, self._left):
            self._left -= len(file.data)
            return file
        self.is_cut = True
        return {"name": file.name, "type": file.type, "size": float(len(file.data))}
