"""Formats a bundle's files as readable JSON, and parses them after a text editor has saved them. Pure."""

from __future__ import annotations

import codecs
import contextlib
import json
from collections.abc import Iterator
from itertools import filterfalse
from typing import Any, Final
from zlib import crc32

import msgspec

from node.features.debugging.bundles.format import file_limits as limits
from node.features.debugging.bundles.format.errors import BundleInvalid
from node.language.loading.loader import body_bytes_max
from node.language.loading.source import HAS_ZERO_BYTES
from node.language.packages.pins import PINS_PREFIX, merges_steps, with_merging

_INDENTED_BYTES_MAX: Final = 64 * 1024  # larger files have one line per move or entry
_PIECE_BYTES: Final = 1024 * 1024
_ITEM_BYTES: Final = 64
_WIDE: Final = 4  # one wide character makes Python use this many bytes for each in the string
_NON_STRUCTURAL_BYTES: Final = bytes(set(range(256)) - set(b"[{,:"))
_PINNED: Final = PINS_PREFIX.encode()
_PINNED_COMPACT: Final = _PINNED.replace(b" ", b"")
_INDENTED_PINS: Final = b'{\n "packages": '
_INDENTED_MERGING: Final = b'{\n "packages":\t'  # The mark remains if the file is edited.

_pack: Final = msgspec.msgpack.Encoder().encode
_parse: Final = msgspec.json.Decoder().decode
_print: Final = msgspec.json.Encoder().encode


def format_document(document: Any) -> bytes:
    """Format a document as multi-line JSON."""
    text = _print(document)
    if len(text) <= _INDENTED_BYTES_MAX:
        return msgspec.json.format(text, indent=1) + b"\n"
    return text.replace(b',{"is":', b',\n{"is":').replace(b',{"kind":', b',\n{"kind":') + b"\n"


def checksum_of(document: Any) -> int:
    """Return a checksum that ignores formatting. It detects edits, but is not tamper-proof. Raises `OverflowError`."""
    return crc32(_pack(document))


class ParseMemoryBudget:
    """Estimates the memory that a bundle's JSON needs, before it is parsed."""

    def __init__(self) -> None:
        self._texts: list[bytes] = []
        self._bytes = 0
        self._size = 0

    def take(self, text: bytes) -> bool:
        """Count a JSON text. Return False if the total now exceeds `parsed_bytes_max`."""
        self._texts.append(text)
        self._bytes += len(text)
        # otherwise the limit cannot be exceeded
        if self._bytes * (1 + _ITEM_BYTES) > limits.parsed_bytes_max:
            self._size += sum(map(_size_of, self._texts))
            self._texts.clear()
        return self._size <= limits.parsed_bytes_max


def _size_of(text: bytes) -> int:
    """Estimate the parsed size of JSON. Commas and brackets inside strings do not count as elements."""
    size, within = len(text), 0
    partial_length, is_wide = 0, False  # the part that continues in the next piece
    for escape, plain in ((b"\\\\", b"__"), (b'\\"', b"__"), (b"\\u", b"\xff_")):
        text = text.replace(escape, plain)
    for at in range(0, len(text), _PIECE_BYTES):
        pieces = text[at : at + _PIECE_BYTES].split(b'"')
        size += _ITEM_BYTES * len(b"".join(pieces[within::2]).translate(None, _NON_STRUCTURAL_BYTES))
        within = (within + len(pieces) - 1) % 2
        partial_length, is_wide = partial_length + len(pieces[0]), is_wide or not pieces[0].isascii()
        if len(pieces) > 1:
            size += (_WIDE - 1) * (
                partial_length * is_wide + sum(map(len, filterfalse(bytes.isascii, pieces[1:-1])))
            )
            partial_length, is_wide = len(pieces[-1]), not pieces[-1].isascii()
        if size > limits.parsed_bytes_max:
            break
    return size + (_WIDE - 1) * partial_length * is_wide


def parse_document(name: str, content: bytes, memory: ParseMemoryBudget) -> Any:
    """Parse one JSON file of a bundle. Raises `BundleInvalid` or `RecursionError`."""
    text = _utf8(name, content)
    if not memory.take(text):
        raise BundleInvalid(
            f"its JSON would take more than {limits.parsed_bytes_max} bytes of memory (parsed_bytes_max)"
        )
    try:
        return _parse(text)
    except msgspec.DecodeError as error:
        if "Invalid UTF-8" in str(error):
            raise BundleInvalid(f"{name} is not UTF-8 text: save it as UTF-8") from None
        reason, _, at = str(error).removeprefix("JSON is malformed: ").partition(" (byte ")
        line = f", line {text.count(10, 0, int(at[:-1])) + 1}" if at[:-1].isdigit() else ""
        raise BundleInvalid(f"{name}{line}: invalid JSON: {reason}") from None


def _utf8(name: str, content: bytes) -> bytes:
    """Return the JSON without a byte-order mark. It is not decoded, because a string can need much more memory."""
    if b"\0" in content[:4]:  # JSON starts with an ASCII character, which has a zero byte in UTF-16.
        raise BundleInvalid(f"{name}: {HAS_ZERO_BYTES}")
    return content.removeprefix(codecs.BOM_UTF8)


def format_definition(payload: bytes) -> bytes:
    """Indent a definition, provided that its exact bytes can be recovered from the result."""
    if len(payload) <= _INDENTED_BYTES_MAX:
        with contextlib.suppress(msgspec.DecodeError, ValueError):
            text = msgspec.json.format(payload, indent=1) + b"\n"
            if payload in _compact_variants(text):
                return text.replace(_INDENTED_PINS, _INDENTED_MERGING, 1) if merges_steps(payload) else text
    return payload


def parse_definition(
    name: str, content: bytes, checksum: int | None, memory: ParseMemoryBudget, *, has_packages: bool
) -> bytes:
    """Return the definition in a file, restoring its original bytes if only whitespace and escapes differ.

    The original is recognized by `checksum`. Raises `BundleInvalid` or `RecursionError`.
    """
    if len(content) <= body_bytes_max and crc32(content) == checksum:
        return content
    text = _utf8(name, content)
    try:
        compact = msgspec.json.format(text, indent=-1)
    except msgspec.DecodeError, ValueError:
        parse_document(name, text, memory)
        raise BundleInvalid(f"{name}: invalid JSON") from None
    if len(compact) > body_bytes_max:
        raise BundleInvalid(f"{name} exceeds the {body_bytes_max} bytes allowed for a workflow")
    for payload in _compact_variants(compact):
        if crc32(payload) == checksum:
            return payload
    parse_document(name, compact, memory)
    return _pinned(compact, merges=content.startswith(_INDENTED_MERGING)) if has_packages else compact


def _compact_variants(text: bytes) -> Iterator[bytes]:
    """Yield the compact forms in which a node may have stored the definition."""
    compact = msgspec.json.format(text, indent=-1)
    yield from (compact, _pinned(compact), _pinned(compact, merges=True))
    with contextlib.suppress(ValueError):
        compact = json.dumps(json.loads(compact), ensure_ascii=False, separators=(",", ":")).encode()
        yield from (compact, _pinned(compact), _pinned(compact, merges=True))


def _pinned(compact: bytes, *, merges: bool = False) -> bytes:
    if not compact.startswith(_PINNED_COMPACT):
        return compact
    return with_merging(_PINNED + compact[len(_PINNED_COMPACT) :], merges=merges)
