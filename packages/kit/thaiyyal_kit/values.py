"""Converts values from other systems to plain data without losing precision."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from datetime import datetime, tzinfo
from decimal import Decimal
from typing import Any, Final
from zoneinfo import ZoneInfo

from thaiyyal import ConnectionFailed
from thaiyyal.files import in_json

whole_digits_max: Final = 1000  # The same limit as in the workflow language.


def number(text: str) -> int | float | str:
    """Parse an integer or a float. Return the text unchanged if neither preserves all its digits."""
    exact = Decimal(text)
    if not exact.is_finite() or exact.adjusted() >= whole_digits_max:
        return text
    if exact == exact.to_integral_value():
        return int(exact)
    return float(text) if Decimal(repr(float(text))) == exact else text


def zone_named(name: str) -> tzinfo:
    """Return the time zone for a connection's `time_zone` field. Raises ConnectionFailed."""
    try:
        return ZoneInfo(name)
    except KeyError, ValueError, OSError:
        text = f"there is no time zone {name!r}: give one such as UTC or Europe/Berlin"
        raise ConnectionFailed(text, field="time_zone", retryable=False) from None


def text_or_bytes(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def read_json(text: str | bytes) -> Any:
    return json.loads(text, parse_float=number, parse_int=number, parse_constant=str)


def json_text(value: Any) -> str:
    def shown(other: Any) -> Any:
        return other.isoformat() if isinstance(other, datetime) else in_json(other)

    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), default=shown)


def packed(value: Any) -> str:
    """Serialize a value, including bytes and dates, as JSON that `unpacked` can restore."""
    return json_text(_tagged(value))


def unpacked(text: str) -> Any:
    """Restore a value that `packed` serialized. Raises ValueError."""
    return _untagged(json.loads(text))


def _tagged(value: Any) -> Any:
    if isinstance(value, dict):
        return {"object": {name: _tagged(each) for name, each in value.items()}}
    if isinstance(value, list):
        return [_tagged(each) for each in value]
    if isinstance(value, bytes):
        return {"bytes": b64encode(value).decode()}
    return {"date": value.isoformat()} if isinstance(value, datetime) else value


def _untagged(value: Any) -> Any:
    match value:
        case list():
            return [_untagged(each) for each in value]
        case {"object": dict(fields)}:
            return {name: _untagged(each) for name, each in fields.items()}
        case {"bytes": str(text)}:
            return b64decode(text)
        case {"date": str(text)}:
            return datetime.fromisoformat(text)
    return value
