"""Builds short previews that identify a loop item or an array element in messages.

Replicas compute previews while they apply the Raft log, so changing the output changes the behavior of `apply`.
"""

from __future__ import annotations

from collections.abc import Iterator
from json import dumps
from typing import Final

from node.language.v2.expressions.operators import kind_name, scalar_text, to_plain_value
from node.language.values import Bytes, Value

CHARS_MAX: Final = 80


def preview_value(value: Value) -> str:
    """Return the value as one line of JSON, truncated after `CHARS_MAX` characters."""
    text = ""
    for piece in _pieces(value if isinstance(value, (dict, list)) else to_plain_value(value)):
        text += piece
        if len(text) > CHARS_MAX:
            text = text[:CHARS_MAX].rstrip("\\")
            is_open = text.replace('\\"', "").count('"') % 2
            return f'{text}…"' if is_open else f"{text}…"
    return text


def describe_element(at: int, item: Value) -> str:
    """Describe an array element for an error. The coordinator ignores the backticked part when it compares errors."""
    return f"element {at}, `{preview_value(item).replace('`', ' ')}`"


def _pieces(value: Value) -> Iterator[str]:
    if isinstance(value, dict):
        separator = "{"
        for key, inner in value.items():
            yield f"{separator}{_quoted(key)}: "
            yield from _pieces(inner)
            separator = ", "
        yield "}" if value else "{}"
    elif isinstance(value, list):
        separator = "["
        for inner in value:
            yield separator
            yield from _pieces(inner)
            separator = ", "
        yield "]" if value else "[]"
    elif type(value) is str:
        yield _quoted(value)
    elif type(value) is Bytes:
        yield f"file {_quoted(value.name)}" if value.name else f"{len(value.data)} bytes"
    else:
        yield scalar_text(value) or kind_name(value)


def _quoted(text: str) -> str:
    return dumps(text[:CHARS_MAX], ensure_ascii=False)
