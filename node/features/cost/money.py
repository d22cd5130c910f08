"""Amounts of money are whole numbers of billionths while they are split and summed, so that no digit is lost."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Final

DIGITS: Final = 9
"""Behind the point. One token at 0.02 a million still has an amount."""
BILLIONTHS_PER_UNIT: Final = 1_000_000_000


def to_decimal(billionths: int) -> Decimal:
    """Exactly, whatever the precision of the context is."""
    return Decimal(f"{billionths}e-{DIGITS}")


def format_fixed_point(units: int, digits: int = DIGITS) -> str:
    """`12.50` of 1250 and 2. Not below 0."""
    whole, rest = divmod(units, 10**digits)
    return f"{whole}.{rest:0{digits}}" if digits else str(whole)


def allocate_proportionally(total: int, weights: Sequence[int]) -> list[int]:
    """Parts in proportion that add up to the total: what rounding down leaves goes to the largest remainders.

    Not all weights are 0, unless the total is."""
    whole = sum(weights) or 1
    return _distribute_remainder([divmod(total * weight, whole) for weight in weights], total)


def round_preserving_sum(amounts: Sequence[int], digits: int) -> list[int]:
    """Billionths in units of the last of so many digits. Each goes up or down so that they add up to their sum, rounded
    half up."""
    unit = 10 ** (DIGITS - digits)
    return _distribute_remainder(
        [divmod(amount, unit) for amount in amounts], (sum(amounts) + unit // 2) // unit
    )


def _distribute_remainder(divided: list[tuple[int, int]], total: int) -> list[int]:
    parts = [part for part, _ in divided]
    for index in sorted(range(len(parts)), key=lambda place: -divided[place][1])[: total - sum(parts)]:
        parts[index] += 1
    return parts
