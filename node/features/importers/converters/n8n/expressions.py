"""Translates n8n parameters: literals, and strings that start with `=` and have JavaScript in `{{ }}`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from node.features.importers.converters.javascript import escape_double_braces
from node.features.importers.converters.n8n.exports import UnsupportedN8nNodeError
from node.features.importers.converters.n8n.extensions import with_extensions

_PATH: Final = re.compile(r"""\$json((?:\??\.[A-Za-z_]\w*|\[(?:"[\w -]+"|'[\w -]+')\])+)""", re.ASCII)
_KEY: Final = re.compile(r"""\.(\w+)|\[.([\w -]+).\]""")
_BUILT_IN_MEMBER: Final = re.compile(r"[-\d ]+|length|constructor|prototype|__\w+|to[A-Z]\w+|valueOf")


class RawJavaScript(str):
    """JavaScript that `to_javascript` inserts verbatim instead of quoting it."""


def is_computed(value: Any) -> bool:
    return any(text[:1] == "=" and "{{" in text for text in strings_in(value))


def strings_in(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list | tuple):
        for each in value.values() if isinstance(value, dict) else value:
            yield from strings_in(each)


def literal_value(value: Any) -> Any:
    """Return the value of a parameter that contains no expressions."""
    if isinstance(value, dict):
        return {name: literal_value(each) for name, each in value.items()}
    if isinstance(value, list):
        return [literal_value(each) for each in value]
    return value.removeprefix("=") if isinstance(value, str) else value


def split_template(text: str) -> list[str]:
    """Split a parameter into literal text (even indexes) and expressions (odd indexes).

    An expression ends at the first `}}`, wherever that is.
    """
    pieces, rest = [], text[1:].split("}}")
    before = ""
    for index, piece in enumerate(rest, 1):
        plain, opens, code = piece.partition("{{")
        if not opens:
            before += piece + ("}}" if index < len(rest) else "")
            continue
        code = code.strip().rstrip(";")
        if index == len(rest) or plain.endswith("\\") or not code:
            raise UnsupportedN8nNodeError("One of its expressions is empty, escaped or not closed.")
        pieces += [before + plain, code]
        before = ""
    return [*pieces, before]


def quoted(value: Any) -> str:
    """Return a literal that is valid in both JavaScript and native expressions, with `{{` escaped."""
    return json.dumps(value, ensure_ascii=False).replace("{{", "{\\u007b")


def to_javascript(value: Any, found: list[str]) -> str:
    """Return JavaScript that evaluates a parameter, and append the parameter's expressions to `found`."""
    if isinstance(value, RawJavaScript):
        return value
    if isinstance(value, dict):
        fields = [f"{_key(name)}: {to_javascript(each, found)}" for name, each in value.items()]
        return "{ " + ", ".join(fields) + " }"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(to_javascript(each, found) for each in value) + "]"
    if not is_computed(value):
        return quoted(literal_value(value))
    pieces = split_template(value)
    found += pieces[1::2]
    parts = [
        f"n8nValue(() => ({escape_double_braces(with_extensions(piece) + _end_of_line(piece))}))"
        if index % 2
        else quoted(piece)
        for index, piece in enumerate(pieces)
        if piece
    ]
    return parts[0] if len(parts) == 1 else f"n8nText({', '.join(parts)})"


def _key(name: str) -> str:
    return name if name.isascii() and name.isalpha() else quoted(name)


def _end_of_line(code: str) -> str:
    return "\n" if "//" in code else ""


def native_field_access(value: Any) -> str | None:
    """Return a native expression for a parameter that only reads one field of the item, or else None.

    The expression evaluates to null if the field is missing.
    """
    if not isinstance(value, str) or not is_computed(value):
        return None
    pieces = split_template(value)
    path = _PATH.fullmatch(pieces[1]) if len(pieces) == 3 and pieces[0] == pieces[2] == "" else None
    keys = [plain or other for plain, other in _KEY.findall(path[1])] if path else []
    if not keys or any(_BUILT_IN_MEMBER.fullmatch(key) for key in keys):
        return None
    return f"get(item.json, {quoted('.'.join(keys))})"
