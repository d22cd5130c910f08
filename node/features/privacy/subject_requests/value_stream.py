"""Iterates over an encoded value one element at a time.

Decoding a 64 MiB value at once would take ten times that much memory, and would block every thread meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import json as msgspec_json

from node.api.responses.render import value_json
from node.language import codec
from node.values.references import elements, reference_of, text_of_element

_SLICE: Final = 64 * 1024
_OVERLAP: Final = 1000  # longer than any data subject


def iter_tokens(value: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield each scalar as (the JSON punctuation before it, the element), and finally (the rest, b"")."""
    containers: list[list[int]] = []  # [elements left, whether it is an object]
    before = bytearray()
    for at, end in elements(value):
        first = value[at]
        if 0x80 <= first < 0xA0 or 0xDC <= first <= 0xDF:
            is_object = first < 0x90 or first >= 0xDE
            count = first & 0x0F if first < 0xA0 else int.from_bytes(value[at + 1 : end], "big")
            before += (b"{}" if is_object else b"[]")[: 1 if count else 2]
            if count:
                containers.append([count * (1 + is_object), is_object])
                continue
        else:
            yield bytes(before), value[at:end]
            before.clear()
        while containers and containers[-1][0] == 1:
            before += b"}" if containers.pop()[1] else b"]"
        if containers:
            containers[-1][0] -= 1
            before += b":" if containers[-1][1] and containers[-1][0] % 2 else b","
    yield bytes(before), b""


def iter_json(value: bytes) -> Iterator[bytes]:
    """Yield the JSON of an encoded value in chunks."""
    text = bytearray()
    for before, element in iter_tokens(value):
        text += before
        if element:
            string = text_of_element(element)
            text += value_json(element) if string is None else msgspec_json.encode(string)
        if len(text) >= _SLICE or not element:
            yield bytes(text)
            text.clear()


def iter_texts(value: bytes) -> Iterator[tuple[str, str]]:
    """Yield (the most recent field name, a text) for each field name, string, number and file in a value.

    Long texts are yielded in overlapping slices.
    """
    field = text = ""
    for before, element in iter_tokens(value):
        if before.startswith(b":"):
            field = text[:100]
        text = _text(element) if element else ""
        for at in range(0, len(text), _SLICE):
            yield field, text[at : at + _SLICE + _OVERLAP]


def _text(element: bytes) -> str:
    if (text := text_of_element(element)) is not None:
        return text
    if element[0] in (0xC0, 0xC2, 0xC3) or reference_of(element) is not None:
        return ""
    if (file := codec.read_bytes_header(element)) is not None:
        return f"{file[1] or ''}\n{element[file[2] :].decode('utf-8', 'replace')}"
    return value_json(element).decode()
