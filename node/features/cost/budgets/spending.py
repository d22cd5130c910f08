"""What budgets have spent, and when they will be used up. It changes nothing.

A budget is charged the lines of its tenant or workflow, lost attempts and meters among them; idle nodes are nobody's.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from decimal import Decimal
from typing import Final

from msgspec import Struct

from node.coordinator.state.cost.budgets import BudgetKey, BudgetTerms, Status
from node.coordinator.state.cost.usage import DAY_S
from node.coordinator.state.state import State
from node.features.cost.calendar_days import month_containing
from node.features.cost.money import BILLIONTHS_PER_UNIT
from node.features.cost.pricing import compute_bill_in_chunks

FORECAST_DAYS: Final = 7
"""Before today, whose pace a month is taken to keep: each day of the week once."""
FORECAST_DAYS_MIN: Final = 2
"""Days before today on which something was spent; of fewer a month has no forecast."""
FORECAST_S_MIN: Final = 3 * 3600.0
"""The same for a day: so much of it has to be over."""

SpendingByDay = Mapping[int, int]
"""Billionths by day."""


class BudgetForecast(Struct, array_like=True, frozen=True):
    """If it goes on as it has from `since` on. Amounts are billionths, as texts: they may have more than 64 bits.
    `used_up_at` 0: not within the period, or it is already."""

    since: float
    per_day: str
    at_end: str
    used_up_at: float


def period_days(period: str, now: float) -> range:
    """Of the period that this moment is in."""
    today = int(now // DAY_S)
    return range(today, today + 1) if period == "day" else month_containing(today)


async def compute_spending(
    state: State, now: float, keys: Collection[BudgetKey], *, for_forecast: bool = False
) -> dict[tuple[str, str], dict[int, int]]:
    """By tenant and workflow of these budgets; others run meanwhile. `with_pace`: also the days of a forecast."""
    found: dict[tuple[str, str], dict[int, int]] = {key[:2]: {} for key in keys}
    first = today = int(now // DAY_S)
    if any(key[2] == "month" for key in keys):
        first = min(period_days("month", now).start, today - FORECAST_DAYS * for_forecast)
    async for chunk in compute_bill_in_chunks(state, now, range(first, today + 1)):
        for line in chunk.lines:
            for workflow in ("", line.workflow) if line.workflow else ("",):
                if (days := found.get((line.tenant, workflow))) is not None:
                    days[line.day] = days.get(line.day, 0) + line.billionths
    return found


def spent_in(period: range, by_day: SpendingByDay) -> int:
    """Billionths."""
    return sum([amount for day, amount in by_day.items() if day in period])


def billionths_of(amount: str) -> int:
    """Of a decimal text."""
    return int(Decimal(amount) * BILLIONTHS_PER_UNIT)


def status_of(terms: BudgetTerms, spent: int) -> tuple[Status, int]:
    """With the threshold that it has reached."""
    amount = billionths_of(terms.amount)
    if spent >= amount:
        return "used_up", amount
    if terms.warn is not None and spent >= (threshold := max(int(amount * Decimal(str(terms.warn))), 1)):
        return "warned", threshold
    return "free", 0


def forecast_of(period: str, terms: BudgetTerms, by_day: SpendingByDay, now: float) -> BudgetForecast | None:
    """A month goes on as today and the seven days before it have, from the first on which something was spent; a day
    goes on as it has begun. None: there is too little to go by."""
    today, days = int(now // DAY_S), period_days(period, now)
    first = today if period == "day" else today - FORECAST_DAYS
    used = [day for day in range(first, today + 1) if by_day.get(day)]
    if period == "day":
        if not used or now - today * DAY_S < FORECAST_S_MIN:
            return None
    elif sum(day < today for day in used) < FORECAST_DAYS_MIN:
        return None
    since = used[0] * DAY_S
    per_s = sum([by_day[day] for day in used]) / (now - since)
    spent, amount = spent_in(days, by_day), billionths_of(terms.amount)
    at_end = spent + round(per_s * (days.stop * DAY_S - now))
    used_up_at = now + (amount - spent) / per_s if spent < amount < at_end else 0.0
    return BudgetForecast(since, str(round(per_s * DAY_S)), str(at_end), used_up_at)
