"""Checks that the engine can store the arguments and the result of a workflow function."""

from __future__ import annotations

from itertools import chain
from typing import Any, Final

from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.step_types import StepFailed

bytes_max: Final = 62 * 1024 * 1024
"""The maximum size of the arguments of one call, or of the result of a workflow function."""
_DEPTH_MAX: Final = 240  # The engine allows 250 levels, and a turn adds a few.


def stored_copy(value: Any, what: str) -> Any:
    """Return the value as the engine stores it, or raise `StepFailed`."""
    try:
        packed = pack(value)
        if len(packed) > bytes_max:
            raise NotPlain(f"it has {len(packed)} bytes (limit: {bytes_max}); pass it on in parts")
        packed.partition(b"\0")[0].decode()
        copy = unpack(packed)
        if packed.count(b"[") + packed.count(b"{") > _DEPTH_MAX and _is_too_deep(copy):
            raise NotPlain(f"it is nested more than {_DEPTH_MAX} levels deep")
        return copy
    except (NotPlain, UnicodeError) as error:
        reason = "text that is not valid Unicode" if isinstance(error, UnicodeError) else error
        raise StepFailed(f"{what} cannot be stored: {reason}", code="not_storable", retryable=False) from None


def _is_too_deep(value: Any) -> bool:
    level = [value]
    for _ in range(_DEPTH_MAX):
        members = (
            each.values() if type(each) is dict else each for each in level if type(each) in (dict, list)
        )
        level = list(chain.from_iterable(members))
    return bool(level)
