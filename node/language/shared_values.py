"""Lets the tasks of a loop share the work on one large encoded value, such as decrypting and decoding it.

Steps never modify a decoded value, and Python steps receive copies, so tasks can also share the decoded value.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, cast

_ITSELF: Final = object()
"""Replaces a result that is the value itself. Such a cycle would delay the release of its memory."""


class SharedValue(bytes):
    """An encoded value that several tasks read. It retains the results of `computed_once`."""

    def __init__(self, _: bytes) -> None:
        self.results: dict[Callable[[bytes], Any], Any] = {}


def computed_once[T](compute: Callable[[bytes], T], value: bytes) -> T:
    """Return `compute(value)`, which must be pure. For a `SharedValue`, it is computed once, and is shared too."""
    if type(value) is not SharedValue:
        return compute(value)
    result: Any
    if compute not in value.results:
        result = compute(value)
        result = SharedValue(result) if type(result) is bytes else result
        value.results[compute] = _ITSELF if result is value else result
    result = value.results[compute]
    return cast("T", value if result is _ITSELF else result)
