"""Converts values to and from JSON without loss. Pure.

JSON's own types are unchanged. Any other value becomes an object with a single key that starts with `$`, such as
`{"$time": "2026-…"}`. A user's object of that shape is wrapped in `{"$object": …}`. These keys are part of the bundle
format and must never change.
"""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from datetime import datetime
from typing import Any, Final

import msgspec

from node.language import codec
from node.language.codec import CodecError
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

_LEFT_OUT: Final = {"$left_out": None}
"""Represents empty bytes: the value is stored elsewhere in the recording, or does not exist yet."""
_NUMBERS: Final = {"nan": math.nan, "inf": math.inf, "-inf": -math.inf}
_INT_RANGE: Final = range(-(2**63), 2**64)
_ENCODED_MAX: Final = 4  # nesting depth; each level converts its whole content again
_encoded: Final = ContextVar("encoded", default=0)

_unpack: Final = msgspec.msgpack.Decoder().decode
_pack: Final = msgspec.msgpack.Encoder().encode
_parse: Final = msgspec.json.Decoder().decode
_print: Final = msgspec.json.Encoder().encode


def encoded_to_json(encoded: bytes) -> Any:
    """Convert an encoded value to JSON-serializable data. Raises `CodecError`."""
    if not encoded:
        return _LEFT_OUT
    try:
        plain = _unpack(encoded)
        text = _print(plain)
        if b'"$' not in text and _pack(_parse(text)) == encoded:
            return plain
    except msgspec.MsgspecError, TypeError, ValueError:
        pass  # it has types that JSON lacks
    return value_to_json(codec.decode(encoded))


def json_to_encoded(plain: Any) -> bytes:
    """Convert JSON data to an encoded value, modifying `plain` in place.

    Raises `CodecError`, including when the codec's depth or size limit is exceeded.
    """
    if type(plain) in (dict, list) and b'"$' in _print(plain):
        if plain == _LEFT_OUT:
            return b""
        plain = json_to_value(plain)
    return codec.encode(plain)


def value_to_json(value: Value) -> Any:
    """Convert a decoded value to JSON-serializable data. Raises `CodecError`."""
    kind = type(value)
    if kind is dict:
        fields = {}
        for name, each in value.items():
            if type(name) is not str:
                raise CodecError("a field name is not a string")
            fields[name] = value_to_json(each)
        return {"$object": fields} if _tag_of(fields) else fields
    if kind is list:
        return [*map(value_to_json, value)]
    if kind is float:
        return value if math.isfinite(value) else {"$number": repr(value)}
    if kind is int:
        return value if value in _INT_RANGE else {"$whole": str(value)}
    if value is None or kind is str or kind is bool:
        return value
    if kind not in _WRITERS:
        raise CodecError(f"{kind.__name__} is not a value of the language")
    return _WRITERS[kind](value)


def json_to_value(plain: Any) -> Value:
    """Convert JSON data to a value in place, because a copy would double the memory. Raises `CodecError`."""
    if type(plain) is list:
        return _read_within(plain, enumerate(plain))
    if type(plain) is not dict:
        return plain
    tag = _tag_of(plain)
    if tag is not None:
        if tag not in _READERS:
            raise CodecError(f"{tag[:40]} is not a known kind of value")
        kind, reader = _READERS[tag]
        plain = plain[tag]
        try:
            if kind is not None and type(plain) is not kind:
                raise ValueError
            if tag != "$object":
                return reader(plain)
        except CodecError:
            raise
        except ValueError, KeyError:
            raise CodecError(f"the value under {tag} is not of that kind") from None
    return _read_within(plain, plain.items())


def _read_within(plain: Any, parts: Iterable[tuple[Any, Any]]) -> Value:
    for place, each in parts:
        if type(each) in (dict, list):
            plain[place] = json_to_value(each)
    return plain


def _within_encoded(convert: Callable[[Any], Any], what: Any) -> Any:
    if _encoded.get() >= _ENCODED_MAX:
        raise CodecError(f"$encoded is nested more than {_ENCODED_MAX} levels deep")
    token = _encoded.set(_encoded.get() + 1)
    try:
        return convert(what)
    finally:
        _encoded.reset(token)


def _tag_of(fields: dict[str, Any]) -> str | None:
    if len(fields) != 1:
        return None
    [name] = fields
    return name if name.startswith("$") else None


def _write_bytes(value: Bytes) -> dict[str, Any]:
    """Write bytes as text if they are valid UTF-8, so that a user can read them, and otherwise as base64."""
    try:
        data = {"text": value.data.decode()}
    except UnicodeDecodeError:
        data = {"base64": base64.b64encode(value.data).decode()}
    labels = {"type": value.type, "name": value.name}
    return {"$bytes": {name: text for name, text in labels.items() if text is not None} | data}


def _read_bytes(plain: dict[str, Any]) -> Bytes:
    given = plain.keys() - {"type", "name"}
    if given not in ({"text"}, {"base64"}) or any(type(each) is not str for each in plain.values()):
        raise ValueError
    data = plain["text"].encode() if "text" in plain else base64.b64decode(plain["base64"], validate=True)
    return Bytes(data, plain.get("type"), plain.get("name"))


def _read_time(text: str) -> datetime:
    moment = datetime.fromisoformat(text)
    if moment.tzinfo is None:
        raise ValueError
    return moment


def _read_typed(kind: type, plain: Any) -> Any:
    value = json_to_value(plain)
    if type(value) is not kind:
        raise ValueError
    return value


_WRITERS: Final[dict[type, Callable[[Any], Any]]] = {
    Bytes: _write_bytes,
    # occurs in engine-made values
    bytes: lambda encoded: {"$encoded": _within_encoded(encoded_to_json, encoded)},
    datetime: lambda moment: {"$time": moment.isoformat()},
    Int64: lambda number: {"$int64": int(number)},
    JsonNumber: lambda number: {"$json_number": number.text},
    NilSlice: lambda _: {"$nil_slice": []},
    MapSlice: lambda rows: {"$map_slice": value_to_json(rows.items)},
    SliceMap: lambda groups: {"$slice_map": value_to_json(groups.items)},
    StringSlice: lambda texts: {"$string_slice": value_to_json(texts.items)},
    StringPtr: lambda text: {"$string_ptr": value_to_json(text.value)},
}
_READERS: Final[dict[str, tuple[type | None, Callable[[Any], Value]]]] = {
    "$object": (dict, dict),
    "$number": (str, _NUMBERS.__getitem__),
    "$whole": (str, int),
    "$bytes": (dict, _read_bytes),
    "$encoded": (None, lambda plain: _within_encoded(json_to_encoded, plain)),
    "$time": (str, _read_time),
    "$int64": (int, Int64),
    "$json_number": (str, JsonNumber),
    "$nil_slice": (list, lambda _: NilSlice()),
    "$map_slice": (list, lambda rows: MapSlice(_read_typed(list, rows))),
    "$slice_map": (dict, lambda groups: SliceMap(_read_typed(dict, groups))),
    "$string_slice": (list, lambda texts: StringSlice(_read_typed(list, texts))),
    "$string_ptr": (None, lambda text: StringPtr(json_to_value(text))),
}
