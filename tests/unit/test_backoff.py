"""Tests the exponential backoff delays."""

from __future__ import annotations

from thaiyyal._backoff import Backoff, backoff_s


def test_a_delay_grows_to_its_cap_and_never_overflows() -> None:
    assert [backoff_s(retries, 0.5, 3.0) for retries in (0, 1, 2, 3, 10**6)] == [0.5, 1.0, 2.0, 3.0, 3.0]


def test_a_stored_delay_is_rounded_as_one_power_whose_exponent_stops_at_64() -> None:
    assert backoff_s(70, 0.1, 1e9, 1.1) == 0.1 * 1.1**64


def test_a_backoff_starts_again_after_a_reset() -> None:
    backoff = Backoff(1.0, 3.0, 1.5)
    assert [backoff.advance() for _ in range(5)] == [1.0, 1.5, 2.25, 3.0, 3.0]
    backoff.reset()
    assert backoff.advance() == 1.0
