"""Computes exponential backoff delays. Callers do the waiting, and add jitter from their own source of randomness."""

from __future__ import annotations

from typing import Final

_EXPONENT_MAX: Final = 64  # prevents an overflow; the cap applies long before this


def backoff_s(retries: int, first_s: float, max_s: float, factor: float = 2.0) -> float:
    """Return the delay that follows `retries` earlier delays.

    The replicated state machine stores the result, so the floating-point operations must not change.
    """
    return min(max_s, first_s * factor ** min(retries, _EXPONENT_MAX))


class Backoff:
    """A growing delay, for a loop that does not count its failures. `delay_s` is the current delay."""

    __slots__ = ("_factor", "_first_s", "_max_s", "delay_s")

    def __init__(self, first_s: float, max_s: float, factor: float = 2.0) -> None:
        self.delay_s = self._first_s = first_s
        self._max_s = max_s
        self._factor = factor

    def advance(self) -> float:
        """Return the current delay, and increase it for the next time."""
        delay_s = self.delay_s
        self.delay_s = backoff_s(1, delay_s, self._max_s, self._factor)
        return delay_s

    def reset(self) -> None:
        """Return to the first delay."""
        self.delay_s = self._first_s
