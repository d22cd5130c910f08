"""Serializes the plain data that passes to and from the code of a package.

The format is JSON. If the data contains files or datetimes, the JSON is followed by a NUL, a list of them, another NUL,
and the bytes of the files. Their placeholders in the JSON use a random key, so that user data cannot imitate one.
"""

from __future__ import annotations

import dataclasses
import json
import os
from collections import deque
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any, Final
from uuid import UUID

from thaiyyal.files import File


class NotPlain(ValueError):
    """Raised if a value cannot be serialized or deserialized. The message gives the reason."""


class _NeedsMarks(Exception):
    pass


def _to_json_value(value: Any) -> Any:
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise NotPlain("a datetime without a time zone")
    if isinstance(value, bytes | bytearray | memoryview | datetime):
        raise _NeedsMarks
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if type(value).__module__ == "pydantic.networks":  # such as a URL
        return str(value)
    if hasattr(value, "__pydantic_serializer__") and not isinstance(value, type):
        return value.model_dump(mode="json", by_alias=True)
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Decimal) and value.is_finite() and Decimal(repr(float(value))) == value:
        return float(value)
    if isinstance(value, date | time | UUID | Decimal | PurePath):
        return str(value)
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, set | frozenset | deque):
        return list(value) if isinstance(value, deque) else _sorted(value)
    raise NotPlain(f"a value of type {type(value).__name__}")


def _sorted(values: set[Any] | frozenset[Any]) -> list[Any]:
    """Return the members of a set in an order that is the same in every process."""
    return sorted(values, key=None if all(type(each) in (int, float) for each in values) else repr)


_JSON_OPTIONS: Final[dict[str, Any]] = {
    "separators": (",", ":"),
    "ensure_ascii": False,
    "check_circular": False,
}
_encode: Final = json.JSONEncoder(default=_to_json_value, **_JSON_OPTIONS).encode
_decode: Final = json.JSONDecoder().raw_decode


def pack(value: Any) -> bytes:
    """Serialize a value, or raise `NotPlain`."""
    try:
        try:
            return _pack(value)
        except TypeError:  # `json` accepts only strings and numbers as keys.
            return _pack(_with_text_keys(value))
    except RecursionError:
        raise NotPlain("it is nested too deeply, or contains itself") from None
    except (TypeError, ValueError, AttributeError) as error:
        raise NotPlain(str(error)) from None


def _pack(value: Any) -> bytes:
    try:
        return _encode(value).encode("utf-8", "surrogatepass")
    except _NeedsMarks:
        return _pack_with_attachments(value)


def _with_text_keys(value: Any) -> Any:
    """Replace the keys that are dates, UUIDs, decimals or enum members."""
    if dataclasses.is_dataclass(value):
        value = _to_json_value(value)
    if isinstance(value, list | tuple | deque):
        return [_with_text_keys(each) for each in value]
    if not isinstance(value, Mapping):
        return value
    keys = [key.value if isinstance(key, Enum) else key for key in value]
    texts = [
        key.isoformat()
        if isinstance(key, date | time)
        else str(key)
        if isinstance(key, UUID | Decimal)
        else key
        for key in keys
    ]
    if len(set(texts)) < len(texts):
        raise NotPlain("a dict with two keys that are equal as strings")
    return dict(zip(texts, map(_with_text_keys, value.values()), strict=True))


def _pack_with_attachments(value: Any) -> bytes:
    marker = os.urandom(12).hex()
    attachments: list[Any] = []
    files: list[bytes] = []

    def to_placeholder(thing: Any) -> Any:
        if isinstance(thing, bytes | bytearray | memoryview):
            files.append(thing if isinstance(thing, bytes) else bytes(thing))
            attachments.append([len(files[-1]), getattr(thing, "type", None), getattr(thing, "name", None)])
        elif isinstance(thing, datetime) and thing.utcoffset() is not None:
            attachments.append(thing.isoformat())
        else:
            return _to_json_value(thing)
        return {marker: len(attachments) - 1}

    text = json.dumps(value, default=to_placeholder, **_JSON_OPTIONS).encode("utf-8", "surrogatepass")
    return b"".join([text, b"\0", json.dumps([marker, attachments]).encode(), b"\0", *files])


def unpack(packed: bytes) -> Any:
    """Deserialize the output of `pack`, or raise `NotPlain`."""
    try:
        if b"\0" not in packed:
            return _decode(packed.decode("utf-8", "surrogatepass"))[0]
        text, listed, files = packed.split(b"\0", 2)
        marker, described = json.loads(listed)
        attachments: dict[int, Any] = {}
        at = 0
        for number, each in enumerate(described):
            if isinstance(each, str):
                attachments[number] = datetime.fromisoformat(each)
            else:
                end = at + max(each[0], 0)
                attachments[number], at = File(files[at:end], each[1], each[2]), end
        return json.loads(
            text, object_hook=lambda found: attachments.pop(found[marker]) if marker in found else found
        )
    except (TypeError, ValueError, LookupError, RecursionError) as error:
        raise NotPlain(f"it cannot be read: {type(error).__name__}") from None
