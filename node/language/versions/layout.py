"""Writes a definition as JSON in the layout of the file that it replaces, preserving unchanged text."""

from __future__ import annotations

import json
import re
from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from node.language.versions.fingerprint import normalize_number_text

_DECODER: Final = json.JSONDecoder(parse_int=str, parse_float=str)
_ENCODER: Final = json.JSONEncoder(ensure_ascii=False)
_SEPARATORS: Final = re.compile(r"[ \t\r\n,:]*")
_INDENT: Final = re.compile(r"\n([ \t]*)\S")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


@dataclass(frozen=True, slots=True)
class SourceNumber:
    """A number that retains its source text, but is compared in its stored form.

    As in version comparison, `1.50` equals `1.5`, but `1` equals neither `"1"` nor `true`.
    """

    text: str = field(compare=False)
    stored: str

    def __str__(self) -> str:
        return self.text


def parse_tree(text: str) -> Any:
    """Parse JSON, with a `SourceNumber` for each number."""
    return json.loads(text, parse_int=_number, parse_float=_number)


def _number(text: str) -> SourceNumber:
    return SourceNumber(text, normalize_number_text(text))


def as_json(value: Any, indent: str | None = None, margin: str = "") -> str:
    """Serialize a tree as JSON, on one line if there is no `indent`. `margin` prefixes all lines but the first."""
    if isinstance(value, SourceNumber):
        return value.text
    if not value or not isinstance(value, dict | list):
        text = _ENCODER.encode(value)
        return text if text.isascii() else _SURROGATE.sub(lambda half: f"\\u{ord(half[0]):x}", text)
    inner = margin + (indent or "")
    if isinstance(value, dict):
        ends, items = "{}", [f"{as_json(key)}: {as_json(item, indent, inner)}" for key, item in value.items()]
    else:
        ends, items = "[]", [as_json(item, indent, inner) for item in value]
    if indent is None:
        return ends[0] + ", ".join(items) + ends[1]
    return f"{ends[0]}\n{inner}" + f",\n{inner}".join(items) + f"\n{margin}{ends[1]}"


def format_json_like(tree: Any, model: str, other: str | None = None) -> str:
    """Serialize a tree in the layout of the JSON text `model`. Lines end with a line feed.

    Values that exist only in `other` retain their layout from there, if both texts use the same indentation.
    """
    indent = _indent_of(model)
    second = (
        _SourceFragment(other.strip(), parse_tree(other)) if other and _indent_of(other) == indent else None
    )
    text = _render(tree, _SourceFragment(model.strip(), parse_tree(model)), second, indent, "")
    return model[: len(model) - len(model.lstrip())] + text + model[len(model.rstrip()) :]


class _SourceFragment(NamedTuple):
    """A value and its source text. `lead` is the preceding whitespace, and `head` is its key with the colon."""

    text: str
    value: Any
    lead: str = ""
    head: str = ""


def _indent_of(text: str) -> str | None:
    found = _INDENT.search(text.strip())
    return None if found is None else found[1]


def _render(
    value: Any, own: _SourceFragment | None, other: _SourceFragment | None, indent: str | None, margin: str
) -> str:
    own = own or other
    if own is not None and own.value == value and repr(own.value) == repr(value):
        return own.text
    owns, others = _child_fragments(own, value), _child_fragments(other, value)
    if own is None or not owns or not value:
        is_theirs = other is not None and as_json(other.value) == as_json(value)
        return other.text if other and is_theirs else as_json(value, indent, margin)
    first, *later = owns.values()
    default_lead = later[-1].lead if later else first.lead or " "
    is_flat = isinstance(value, list) and "\n" not in first.text
    parts: list[str] = []
    for key, item in by_key(value).items():
        piece = owns.get(key)
        lead = first.lead if not parts else piece.lead if piece and piece is not first else default_lead
        head = piece.head if piece else f"{as_json(key)}: " if isinstance(value, dict) else ""
        has_line = "\n" in lead
        step = indent if has_line and not is_flat else None
        inner = lead.rpartition("\n")[2] if has_line else margin
        parts.append(lead + head + _render(item, piece, others.get(key), step, inner))
    return own.text[0] + ",".join(parts) + own.text[len(own.text[:-1].rstrip()) :]


def by_key(value: dict[str, Any] | list[Any]) -> dict[Any, Any]:
    """Return a container's children by key. Array items are keyed by id, source, target and occurrence."""
    if isinstance(value, dict):
        return value
    found, seen = {}, Counter[str]()
    for item in value:
        name = repr([item.get(key) for key in ("id", "source", "target")]) if type(item) is dict else ""
        seen[name] += 1
        found[name, seen[name]] = item
    return found


def _child_fragments(piece: _SourceFragment | None, like: Any) -> dict[Any, _SourceFragment]:
    """Return the fragment's members or items by key, or nothing if its type differs from that of `like`."""
    if piece is None or type(piece.value) is not type(like) or not isinstance(like, dict | list):
        return {}
    text, values = piece.text, by_key(piece.value)
    found, keys, end = {}, iter(values), 1
    while (begin := _skip_separators(text, end)) < len(text) - 1:
        lead = text[end:begin].rpartition(",")[2]
        key, start = _DECODER.raw_decode(text, begin) if isinstance(like, dict) else (next(keys), begin)
        start = _skip_separators(text, start)
        end = _DECODER.raw_decode(text, start)[1]
        found[key] = _SourceFragment(text[start:end], values[key], lead, text[begin:start])
    return found


def _skip_separators(text: str, offset: int) -> int:
    between = _SEPARATORS.match(text, offset)
    assert between is not None
    return between.end()
