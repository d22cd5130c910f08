"""Properties and headers as plain data.

RabbitMQ passes on what pamqp refuses to read, such as an id that is not UTF-8 or a time in nanoseconds. The library
then ends the connection, the message comes again, and its queue is blocked for good.
"""

from __future__ import annotations

import math
from datetime import datetime
from typing import Any, Final

from pamqp import decode

from thaiyyal_kit.messages import check_depth, text_or_bytes

UNREADABLE: Final = "thaiyyal-unreadable"  # the one header of a message whose own cannot be read


def read_leniently() -> None:
    """For the whole process, which is this package's own."""
    decode.METHODS.update(shortstr=_short_text, timestamp=_time, table=_table)
    decode.TABLE_MAPPING[b"T"] = _time


def plain(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: plain(value[name]) for name in sorted(value)}  # a redelivery may have another order
    if isinstance(value, list):
        return list(map(plain, value))
    if isinstance(value, bytes | bytearray):
        return text_or_bytes(bytes(value))
    if isinstance(value, datetime):
        return value.isoformat()
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value


def _short_text(raw: bytes) -> tuple[int, str]:
    return raw[0] + 1, raw[1 : raw[0] + 1].decode(errors="backslashreplace")


def _time(raw: bytes) -> tuple[int, datetime | None]:
    try:
        return decode.timestamp(raw)
    except (ValueError, OverflowError, OSError):
        return 8, None


def _table(raw: bytes) -> tuple[int, Any]:
    try:
        size, table = decode.field_table(raw)
        check_depth(table)
    except (ValueError, ArithmeticError, RecursionError):
        return 4 + int.from_bytes(raw[:4]), {UNREADABLE: True}
    return size, table
