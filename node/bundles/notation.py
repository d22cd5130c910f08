"""Values as JSON, without loss. Pure.

What JSON has stands as it is. All else is an object with one name, which begins with `$`: `{"$time": "2026-…"}`. A
user's object that has this look is put into `{"$object": …}`. These names are the format of bundles: never changed.
"""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from datetime import datetime
from typing import Any, Final

import msgspec

from workflow import codec
from workflow.codec import CodecError
from workflow.values import (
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
"""No bytes at all: another place has the value, or there is none yet."""
_NUMBERS: Final = {"nan": math.nan, "inf": math.inf, "-inf": -math.inf}
_WHOLES: Final = range(-(2**63), 2**64)
_ENCODED_MAX: Final = 4  # within each other: each is written and read once more as a whole
_encoded: Final = ContextVar("encoded", default=0)

_unpack: Final = msgspec.msgpack.Decoder().decode
_pack: Final = msgspec.msgpack.Encoder().encode
_parse: Final = msgspec.json.Decoder().decode
_print: Final = msgspec.json.Encoder().encode


def written(encoded: bytes) -> Any:
    """An encoded value as what `json` writes. Raises CodecError."""
    if not encoded:
        return _LEFT_OUT
    try:
        plain = _unpack(encoded)
        text = _print(plain)
        if b'"$' not in text and _pack(_parse(text)) == encoded:
            return plain
    except (msgspec.MsgspecError, TypeError, ValueError):
        pass  # it has more than JSON has
    return written_value(codec.decode(encoded))


def read(plain: Any) -> bytes:
    """The way back; `plain` is used up. Raises CodecError, also beyond the codec's depth and size."""
    if type(plain) in (dict, list) and b'"$' in _print(plain):
        if plain == _LEFT_OUT:
            return b""
        plain = read_value(plain)
    return codec.encode(plain)


def written_value(value: Value) -> Any:
    """The same of one that is decoded. Raises CodecError."""
    kind = type(value)
    if kind is dict:
        fields = {}
        for name, each in value.items():
            if type(name) is not str:
                raise CodecError("the name of a field is no text")
            fields[name] = written_value(each)
        return {"$object": fields} if _mark_of(fields) else fields
    if kind is list:
        return [*map(written_value, value)]
    if kind is float:
        return value if math.isfinite(value) else {"$number": repr(value)}
    if kind is int:
        return value if value in _WHOLES else {"$whole": str(value)}
    if value is None or kind is str or kind is bool:
        return value
    if kind not in _WRITERS:
        raise CodecError(f"{kind.__name__} is not a value of the language")
    return _WRITERS[kind](value)


def read_value(plain: Any) -> Value:
    """The way back. `plain` is used up: a copy would double the memory. Raises CodecError."""
    if type(plain) is list:
        return _read_within(plain, enumerate(plain))
    if type(plain) is not dict:
        return plain
    mark = _mark_of(plain)
    if mark is not None:
        if mark not in _READERS:
            raise CodecError(f"{mark[:40]} is no kind of value")
        kind, reader = _READERS[mark]
        plain = plain[mark]
        try:
            if kind is not None and type(plain) is not kind:
                raise ValueError
            if mark != "$object":
                return reader(plain)
        except CodecError:
            raise
        except (ValueError, KeyError):
            raise CodecError(f"what stands behind {mark} is not of that kind") from None
    return _read_within(plain, plain.items())


def _read_within(plain: Any, parts: Iterable[tuple[Any, Any]]) -> Value:
    for place, each in parts:
        if type(each) in (dict, list):
            plain[place] = read_value(each)
    return plain


def _within_encoded(convert: Callable[[Any], Any], what: Any) -> Any:
    if _encoded.get() >= _ENCODED_MAX:
        raise CodecError(f"more than {_ENCODED_MAX} of $encoded are within each other")
    token = _encoded.set(_encoded.get() + 1)
    try:
        return convert(what)
    finally:
        _encoded.reset(token)


def _mark_of(fields: dict[str, Any]) -> str | None:
    if len(fields) != 1:
        return None
    [name] = fields
    return name if name.startswith("$") else None


def _written_bytes(value: Bytes) -> dict[str, Any]:
    """As a text where they are one: a person has to be able to read them."""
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


def _of(kind: type, plain: Any) -> Any:
    value = read_value(plain)
    if type(value) is not kind:
        raise ValueError
    return value


_WRITERS: Final[dict[type, Callable[[Any], Any]]] = {
    Bytes: _written_bytes,
    bytes: lambda encoded: {"$encoded": _within_encoded(written, encoded)},  # in what the engine has made
    datetime: lambda moment: {"$time": moment.isoformat()},
    Int64: lambda number: {"$int64": int(number)},
    JsonNumber: lambda number: {"$json_number": number.text},
    NilSlice: lambda _: {"$nil_slice": []},
    MapSlice: lambda rows: {"$map_slice": written_value(rows.items)},
    SliceMap: lambda groups: {"$slice_map": written_value(groups.items)},
    StringSlice: lambda texts: {"$string_slice": written_value(texts.items)},
    StringPtr: lambda text: {"$string_ptr": written_value(text.value)},
}
_READERS: Final[dict[str, tuple[type | None, Callable[[Any], Value]]]] = {
    "$object": (dict, dict),
    "$number": (str, _NUMBERS.__getitem__),
    "$whole": (str, int),
    "$bytes": (dict, _read_bytes),
    "$encoded": (None, lambda plain: _within_encoded(read, plain)),
    "$time": (str, _read_time),
    "$int64": (int, Int64),
    "$json_number": (str, JsonNumber),
    "$nil_slice": (list, lambda _: NilSlice()),
    "$map_slice": (list, lambda rows: MapSlice(_of(list, rows))),
    "$slice_map": (dict, lambda groups: SliceMap(_of(dict, groups))),
    "$string_slice": (list, lambda texts: StringSlice(_of(list, texts))),
    "$string_ptr": (None, lambda text: StringPtr(read_value(text))),
}
