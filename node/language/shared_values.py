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
        self.results: dict[Callable[..., Any], tuple[tuple[Any, ...], Any]] = {}  # with the arguments


def computed_once[T, *A](compute: Callable[[bytes, *A], T], value: bytes, *arguments: *A) -> T:
    """Return `compute(value, *arguments)`, which must be pure.

    A `SharedValue` retains the latest result of each function, and returns it to callers with equal arguments.
    """
    if type(value) is not SharedValue:
        return compute(value, *arguments)
    found = value.results.get(compute)
    if found is None or found[0] != arguments:
        result: Any = compute(value, *arguments)
        result = SharedValue(result) if type(result) is bytes else result
        found = value.results[compute] = arguments, _ITSELF if result is value else result
    return cast("T", value if found[1] is _ITSELF else found[1])


def shared_like(value: bytes, derived: bytes) -> bytes:
    """Return `derived` as a `SharedValue` if `value` is one. Use it for bytes inside a result of `computed_once`."""
    return SharedValue(derived) if type(value) is SharedValue else derived
