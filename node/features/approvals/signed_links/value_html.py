"""Renders the values of an approval as HTML, for readers who do not know JSON. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from html import escape
from typing import Final

from node.features.approvals.signed_links.pages import tag
from node.language.v2.expressions.operators import scalar_text
from node.language.values import Bytes, Value, json_form

# Limits for one value. The rest is omitted, and the page says how much.
parts_max: Final = 2000
chars_max: Final = 100_000
files_max: Final = 20
_COLUMNS_MAX: Final = 8
_DEPTH_MAX: Final = 8

_IMAGE_SIGNATURES: Final = (
    ("image/png", re.compile(rb"\x89PNG\r\n\x1a\n")),
    ("image/jpeg", re.compile(rb"\xff\xd8\xff")),
    ("image/gif", re.compile(rb"GIF8[79]a")),
    ("image/webp", re.compile(rb"RIFF.{4}WEBP", re.DOTALL)),
)
_SVG: Final = "image/svg+xml"


def image_type(file: Bytes) -> str | None:
    """Return the image type of a file, or None. Except for SVG, the first bytes decide, not the declared type."""
    found = next((kind for kind, signature in _IMAGE_SIGNATURES if signature.match(file.data)), None)
    return found or (_SVG if (file.type or "").startswith(_SVG) else None)


def size_text(size: int) -> str:
    """Format a size, such as `12 B`, `3.5 KiB` or `64.0 MiB`."""
    if size < 1024:
        return f"{size} B"
    return f"{size / 1024:.1f} KiB" if size < 1024**2 else f"{size / 1024**2:.1f} MiB"


class RenderedValue:
    """The HTML of one value. `files` are the files that `html` links to, the first at `?file=PLACE.0`."""

    def __init__(self, place: int, name: str, value: Value) -> None:
        self.files: list[Bytes] = []
        self._place, self._name = place, name
        self._parts_left, self._chars_left = parts_max, chars_max
        self.html = f"<div><dt>{escape(name)}</dt><dd>{self._value(value, 0)}</dd></div>"

    def _value(self, value: Value, depth: int) -> str:
        self._parts_left -= 1
        if type(value) is Bytes:
            return self._file(value)
        if not isinstance(value, list | dict):
            return self._scalar(value)
        if not value:
            return _aside("none")
        if depth >= _DEPTH_MAX:
            return _aside("…")
        if isinstance(value, dict):
            return self._record(value, depth + 1)
        columns = _columns_of(value)
        return self._table(value, columns, depth + 1) if columns else self._list(value, depth + 1)

    def _scalar(self, value: Value) -> str:
        if value is None or value == "":
            return _aside("–")
        if type(value) is bool:
            return "yes" if value else "no"
        return f'<span class="prose" dir="auto">{self._text(scalar_text(value) or json_form(value))}</span>'

    def _text(self, text: str) -> str:
        taken = text[: max(self._chars_left, 100)]
        self._chars_left -= len(taken)
        return escape(taken) + _truncation_note(len(text) - len(taken), "characters")

    def _file(self, file: Bytes) -> str:
        name = self._text(file.name or "file")
        if len(self.files) >= files_max:
            return f"{name} {_aside('(too many files to display)')}"
        url = f"?file={self._place}.{len(self.files)}"
        self.files.append(file)
        link = tag("a", {"class": "file", "href": url}, name) + f" {_aside(size_text(len(file.data)))}"
        if image_type(file) is None:
            return link
        return link + tag("img", {"src": url, "alt": self._name, "loading": "lazy"})

    def _record(self, fields: Mapping[str, Value], depth: int) -> str:
        rows = [
            f"<dt>{self._text(name)}</dt><dd>{self._value(value, depth)}</dd>"
            for name, value in fields.items()
            if self._parts_left > 0
        ]
        return f'<dl class="record">{"".join(rows)}</dl>{_truncation_note(len(fields) - len(rows), "fields")}'

    def _list(self, items: Sequence[Value], depth: int) -> str:
        rows = [f"<li>{self._value(item, depth)}</li>" for item in items[:parts_max] if self._parts_left > 0]
        return f"<ul>{''.join(rows)}</ul>{_truncation_note(len(items) - len(rows), 'items')}"

    def _table(self, items: Sequence[Value], columns: Sequence[str], depth: int) -> str:
        head = "".join(f'<th scope="col">{self._text(name)}</th>' for name in columns)
        rows = [
            "<tr>" + "".join(f"<td>{self._value(item.get(name), depth)}</td>" for name in columns) + "</tr>"
            for item in items[:parts_max]
            if self._parts_left > 0
        ]
        table = f"<table><thead><tr>{head}</tr></thead><tbody>{''.join(rows)}</tbody></table>"
        frame = {"class": "wide", "tabindex": "0", "role": "group", "aria-label": self._name}
        return tag("div", frame, table) + _truncation_note(len(items) - len(rows), "items")


def _columns_of(items: Sequence[Value]) -> list[str]:
    """Return the table columns if the items are flat objects with few fields, and otherwise an empty list."""
    columns: dict[str, None] = {}
    for item in items[:parts_max]:
        if not isinstance(item, dict) or len(item) > _COLUMNS_MAX:
            return []
        columns |= dict.fromkeys(item)
        if len(columns) > _COLUMNS_MAX or any(isinstance(value, list | dict) for value in item.values()):
            return []
    return list(columns)


def _aside(text: str) -> str:
    return f"<small>{text}</small>"


def _truncation_note(count: int, what: str) -> str:
    return " " + _aside(f"… and {count:,} more {what}, which are not shown") if count else ""
