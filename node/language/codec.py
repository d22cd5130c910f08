"""Encodes the values that pass between steps as msgpack.

Each Go type that msgpack lacks has an extension type. The C packer of msgpack does the work, and Python code runs only
for the extension types. Two limits protect readers: `depth_max` for nesting and `size_max` for the encoded size.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Any, Final

import msgpack

from node.language.errors import WorkflowError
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
)

depth_max: Final = 250  # Keeps recursive traversals far below Python's recursion limit.
size_max: Final = 64 * 1024 * 1024  # The largest payload that the API accepts.
_FLOAT: Final = struct.Struct(">Bd")
opaque_depth_max: Final = 24  # Each nested opaque container uses C stack when it is decoded.

_NIL_SLICE, _INT64, _JSON_NUMBER, _TIME, _MAP_SLICE, _SLICE_MAP, _STRING_SLICE, _STRING_PTR = range(1, 9)
BIG_INT: Final = 10
"""The extension type of an integer that is too large for msgpack. It is signed and big-endian."""
_BIG_INT_BYTES_MAX: Final = 512
BYTES: Final = 9
"""The extension type of `Bytes`: a four-byte length, the encoded `[type, name]` of that length, then the data."""


class CodecError(WorkflowError):
    """A value cannot be encoded or decoded. The message names the limit or type that caused it."""


def encode(value: Value) -> bytes:
    """Encode a value. Raises `CodecError` if its type is outside the value model or it exceeds a limit."""
    if type(value) is float:  # Setting up a msgpack packer takes five times as long.
        return _FLOAT.pack(0xCB, value)
    try:
        data: bytes = _pack(value, 0)
    except CodecError:
        raise
    except (ValueError, TypeError, OverflowError, RecursionError) as error:
        raise CodecError(_describe_encode_error(error)) from error
    if len(data) > size_max:
        raise CodecError(f"value too large: {len(data)} bytes (limit: {size_max})")
    if len(data) > depth_max and _containers_at_most(data) > depth_max and not _is_within_depth(value):
        raise CodecError(f"value too deeply nested (limit: {depth_max} levels)")
    return data


def encode_bytes_header(size: int, type: str | None, name: str | None) -> bytes:
    """Return the header of an encoded `Bytes` value of this size, for callers that stream the data."""
    labels: bytes = msgpack.packb([type, name])
    return (
        b"\xc9"
        + (4 + len(labels) + size).to_bytes(4, "big")
        + bytes((BYTES,))
        + len(labels).to_bytes(4, "big")
        + labels
    )


def read_bytes_header(prefix: bytes) -> tuple[str | None, str | None, int] | None:
    """Read the MIME type, name and data offset from the start of an encoded value.

    Returns None if the value is not `Bytes`.
    """
    if extension_type_of(prefix) != BYTES:
        return None
    at = _EXT_WIDTHS[prefix[0]] + 2
    start = at + 4 + int.from_bytes(prefix[at : at + 4], "big")
    value = _bytes(prefix[at:start], 0)
    return value.type, value.name, start


_EXT_WIDTHS: Final = {0xC7: 1, 0xC8: 2, 0xC9: 4} | dict.fromkeys(range(0xD4, 0xD9), 0)


def extension_type_of(data: bytes) -> int | None:
    """Return the msgpack extension type of an encoded value, or None if it has none."""
    width = _EXT_WIDTHS.get(data[0])
    return None if width is None or len(data) < 2 + width else data[1 + width]


def decode(data: bytes) -> Value:
    """Decode the output of `encode`. Any other input raises `CodecError` and never crashes the process."""
    if len(data) > size_max:
        raise CodecError(f"value too large: {len(data)} bytes (limit: {size_max})")
    return _unpack(data, 0)


_CONTAINER_HEADS: Final = bytes([*range(0x80, 0xA0), *range(0xDC, 0xE0)])


def _containers_at_most(data: bytes) -> int:
    """Return a cheap upper bound for the number of containers, by counting possible header bytes."""
    return len(data) - len(data.translate(None, _CONTAINER_HEADS))


def _is_within_depth(value: Value) -> bool:
    level = [value]
    for _ in range(depth_max):
        level = [child for item in level for child in _children(item) if type(child) in _CONTAINERS]
        if not level:
            return True
    return False


def _children(value: Value) -> Iterable[Value]:
    kind = type(value)
    if kind is dict:
        return value.values()  # type: ignore[no-any-return]
    if kind is list:
        return value  # type: ignore[no-any-return]
    if kind is SliceMap:
        return value.items.values()  # type: ignore[no-any-return]
    return value.items if kind is MapSlice else ()


_CONTAINERS: Final = frozenset({dict, list, SliceMap, MapSlice})


def _describe_encode_error(error: Exception) -> str:
    if isinstance(error, RecursionError) or "recursion" in str(error):
        return f"value too deeply nested (limit: {depth_max} levels)"
    if isinstance(error, UnicodeError):
        return f"text is not valid Unicode: {error}"
    return f"value cannot be encoded: {error}"


def _pack(value: Value, depth: int) -> bytes:
    if depth > opaque_depth_max:
        raise CodecError(f"value too deeply nested (limit: {opaque_depth_max} opaque containers)")
    packed: bytes = msgpack.packb(value, strict_types=True, default=_DEFAULTS[depth])
    return packed


def _make_default(depth: int) -> Callable[[Any], Any]:
    def default(value: Any) -> Any:
        kind = type(value)
        if kind is NilSlice:
            return msgpack.ExtType(_NIL_SLICE, b"")
        if kind is SliceMap:
            return msgpack.ExtType(_SLICE_MAP, _pack(value.items, depth + 1))
        if kind is MapSlice:
            return msgpack.ExtType(_MAP_SLICE, _pack(value.items, depth + 1))
        if kind is Int64:
            return msgpack.ExtType(_INT64, int(value).to_bytes(8, "big", signed=True))
        if kind is JsonNumber:
            return msgpack.ExtType(_JSON_NUMBER, value.text.encode())
        if kind is datetime:
            return msgpack.ExtType(_TIME, value.isoformat().encode())
        if kind is StringSlice:
            return msgpack.ExtType(_STRING_SLICE, _pack(value.items, depth + 1))
        if kind is StringPtr:
            return msgpack.ExtType(_STRING_PTR, _pack(value.value, depth + 1))
        if kind is Bytes:
            labels: bytes = msgpack.packb([value.type, value.name])
            return msgpack.ExtType(BYTES, len(labels).to_bytes(4, "big") + labels + value.data)
        if kind is int:  # msgpack passes only the integers that it cannot encode.
            size = value.bit_length() // 8 + 1
            if size > _BIG_INT_BYTES_MAX:
                raise CodecError(f"a whole number of {size} bytes (limit: {_BIG_INT_BYTES_MAX})")
            return msgpack.ExtType(BIG_INT, value.to_bytes(size, "big", signed=True))
        raise CodecError(f"{kind.__name__} is not a value of the language")

    return default


def _unpack(data: bytes, depth: int) -> Value:
    if depth > opaque_depth_max:
        raise CodecError(f"value too deeply nested (limit: {opaque_depth_max} opaque containers)")
    try:
        return msgpack.unpackb(data, ext_hook=_EXT_HOOKS[depth], strict_map_key=True)
    except CodecError:
        raise
    except (ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException) as error:
        raise CodecError(f"not an encoded value: {str(error) or type(error).__name__}") from error


def _make_ext_hook(depth: int) -> Callable[[int, bytes], Value]:
    def ext_hook(code: int, data: bytes) -> Value:
        if code == _NIL_SLICE:
            return NilSlice()
        if code == _SLICE_MAP:
            return SliceMap(_expect(_unpack(data, depth + 1), dict))
        if code == _MAP_SLICE:
            return MapSlice(_expect(_unpack(data, depth + 1), list))
        if code == _INT64:
            return Int64(int.from_bytes(data, "big", signed=True))
        if code == _JSON_NUMBER:
            return JsonNumber(data.decode())
        if code == _TIME:
            timestamp = datetime.fromisoformat(data.decode())
            if timestamp.tzinfo is None:
                raise CodecError("a time without a zone")
            return timestamp
        if code == _STRING_SLICE:
            return StringSlice(_expect(_unpack(data, depth + 1), list))
        if code == _STRING_PTR:
            return StringPtr(_unpack(data, depth + 1))
        if code == BYTES:
            return _bytes(data, depth)
        if code == BIG_INT and len(data) <= _BIG_INT_BYTES_MAX:
            return int.from_bytes(data, "big", signed=True)
        raise CodecError(f"unknown extension type {code}")

    return ext_hook


def _bytes(data: bytes, depth: int) -> Bytes:
    data_start = 4 + int.from_bytes(data[:4], "big")
    labels = _expect(_unpack(data[4:data_start], depth + 1), list)
    if (
        data_start > len(data)
        or len(labels) != 2
        or not all(label is None or type(label) is str for label in labels)
    ):
        raise CodecError("bytes without a type and a name")
    return Bytes(data[data_start:], *labels)


def _expect(value: Value, kind: type) -> Any:
    if type(value) is not kind:
        raise CodecError(f"expected {kind.__name__} in an opaque container, got {type(value).__name__}")
    return value


_DEFAULTS: Final = tuple(_make_default(depth) for depth in range(opaque_depth_max + 1))
_EXT_HOOKS: Final = tuple(_make_ext_hook(depth) for depth in range(opaque_depth_max + 1))
