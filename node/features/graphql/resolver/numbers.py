"""Passes the digits of a number on to the HTTP API, which refuses it for a `Decimal` that would receive it rounded."""

from __future__ import annotations

from typing import Any, Final

import msgspec


class _LongNumber(float):
    digits: str


def read_number(digits: str) -> float:
    """Parse a number with a fraction or an exponent. `encode_json` writes a long one as it was sent."""
    if len(digits) < 17:
        return float(digits)
    number = _LongNumber(digits)
    number.digits = digits
    return number


def _as_sent(value: Any) -> msgspec.Raw:
    if type(value) is not _LongNumber:
        raise TypeError(f"{type(value).__name__} is not JSON data")
    return msgspec.Raw(value.digits)


def _read_finite(digits: str) -> float:
    if (number := read_number(digits)) - number != 0.0:
        raise ValueError("Number out of range")
    return number


decode_json: Final = msgspec.json.Decoder(float_hook=_read_finite).decode
encode_json: Final = msgspec.json.Encoder(enc_hook=_as_sent).encode
