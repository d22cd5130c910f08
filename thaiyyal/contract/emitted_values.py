"""Converts the value of `ctx.emit` to the JSON text that its stream stores."""

from __future__ import annotations

from typing import Any, Final

from thaiyyal import files
from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.step_types import StepFailed

EMIT: Final = "emit"
"""The log stream of emitted values. A function's line has the field `cause`, which is the same in a repeated turn."""
value_chars_max: Final = 64 * 1024
"""The maximum length of one emitted value as JSON."""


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
