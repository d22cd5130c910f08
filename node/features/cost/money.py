"""Money arithmetic. Amounts are integer billionths, so that splitting and summing lose no precision."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Final

DIGITS: Final = 9
"""The number of decimal places. One token at 0.02 per million still has a nonzero cost."""
BILLIONTHS_PER_UNIT: Final = 1_000_000_000


def to_decimal(billionths: int) -> Decimal:
    """Convert billionths to a Decimal exactly, regardless of the decimal context's precision."""
    return Decimal(f"{billionths}e-{DIGITS}")


def format_fixed_point(units: int, digits: int = DIGITS) -> str:
    """Format a non-negative amount. For example, 1250 with 2 digits gives `12.50`."""
    whole, rest = divmod(units, 10**digits)
    return f"{whole}.{rest:0{digits}}" if digits else str(whole)


def allocate_proportionally(total: int, weights: Sequence[int]) -> list[int]:
    """Split a total in proportion to the weights, using the largest remainder method so that the parts add up.

    At least one weight must be nonzero, unless the total is 0.
    """
    whole = sum(weights) or 1
    return _distribute_remainder([divmod(total * weight, whole) for weight in weights], total)


def round_preserving_sum(amounts: Sequence[int], digits: int) -> list[int]:
    """Round billionths to `digits` decimal places, and return them in units of the last place.

    Each amount is rounded up or down so that the results add up to the original sum, rounded half up.
    """
    unit = 10 ** (DIGITS - digits)
    return _distribute_remainder(
        [divmod(amount, unit) for amount in amounts], (sum(amounts) + unit // 2) // unit
    )


def _distribute_remainder(divided: list[tuple[int, int]], total: int) -> list[int]:
    parts = [part for part, _ in divided]
    for index in sorted(range(len(parts)), key=lambda place: -divided[place][1])[: total - sum(parts)]:
        parts[index] += 1
    return parts
