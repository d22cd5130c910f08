"""Decodes message properties and headers leniently into plain data.

RabbitMQ forwards values that pamqp rejects, such as an id that is not UTF-8 or a time in nanoseconds. The library would
then close the connection, and the redelivered message would block its queue forever.
"""

from __future__ import annotations

import math
from datetime import datetime
from typing import Any, Final

from pamqp import decode

from thaiyyal_kit.messages import depth_max, text_or_bytes

UNREADABLE: Final = "thaiyyal-unreadable"  # This header replaces headers that cannot be decoded.


def read_leniently() -> None:
    """Patch pamqp's decoders globally, which is safe because this package has its own process."""
    decode.METHODS.update(shortstr=_short_text, timestamp=_time, table=_table)
    decode.TABLE_MAPPING[b"T"] = _time
    decode.MAX_NESTING_DEPTH = depth_max


def plain(value: Any) -> Any:
    if isinstance(value, dict):
        # The keys are sorted, because a redelivery can have them in a different order.
        return {name: plain(value[name]) for name in sorted(value)}
    if isinstance(value, list):
        return list(map(plain, value))
    if isinstance(value, bytes):
        return text_or_bytes(value)
    if isinstance(value, datetime):
        return value.isoformat()
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value


def _short_text(raw: bytes) -> tuple[int, str]:
    return raw[0] + 1, raw[1 : raw[0] + 1].decode(errors="backslashreplace")


def _time(raw: bytes) -> tuple[int, datetime | None]:
    try:
        return decode.timestamp(raw)
    except ValueError, OverflowError, OSError:
        return 8, None


def _table(raw: bytes) -> tuple[int, Any]:
    try:
        return decode.field_table(raw)
    except ValueError, ArithmeticError:
        return 4 + int.from_bytes(raw[:4]), {UNREADABLE: True}
