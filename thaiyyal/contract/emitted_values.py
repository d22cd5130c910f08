"""Converts the value of `ctx.emit` to the JSON text that its stream stores."""

from __future__ import annotations

from typing import Any, Final

from thaiyyal import files
from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.step_types import StepFailed

EMIT: Final = "emit"
"""The log stream of emitted values. A function's line has the field `cause`, which is the same in a repeated turn."""
STEP_START: Final = "start"
"""The log stream of the empty line that announces an attempt, which resets the values of earlier ones."""
stream_bytes_max: Final = 8 * 1024 * 1024
"""The maximum `stored_size` of the values of one execution. Readers get a gap in place of further values."""
value_chars_max: Final = 64 * 1024
"""The maximum length of one emitted value as JSON."""


def stored_size(text: str) -> int:
    """Return the bytes that a value occupies in a stream, including its overhead."""
    return (len(text) if text.isascii() else len(text.encode())) + 200


def emitted_text(value: Any) -> str:
    """Return the value as JSON, or raise `StepFailed`."""
    try:
        text = files.to_json(unpack(pack(value)))
        if len(text) > value_chars_max:
            raise NotPlain(f"it has {len(text)} characters (limit: {value_chars_max}); emit it in parts")
    except ValueError as error:
        raise StepFailed(
            f"the value cannot be emitted: {error}", code="not_storable", retryable=False
        ) from None
    return text
