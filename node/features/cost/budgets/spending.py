"""Computes and forecasts the spending of budgets, without changing any state.

A budget is charged for the bill lines of its tenant or workflow, including lost attempts and meters. Idle cost is not
charged to any budget.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from decimal import Decimal
from typing import Annotated, Final

from msgspec import Struct

from node.coordinator.state.cost.usage import DAY_S
from node.coordinator.state.state import State
from node.features.cost.budgets.table import BudgetKey, BudgetTerms, Status
from node.features.cost.calendar_days import month_containing
from node.features.cost.money import BILLIONTHS_PER_UNIT, format_fixed_point
from node.features.cost.pricing import compute_bill_in_chunks
from node.schema.json_fields import Convert, Doc, NullIfEmpty, Timestamp, schema_name

FORECAST_DAYS: Final = 7
"""The number of past days that a monthly forecast is based on. This includes each weekday once."""
FORECAST_DAYS_MIN: Final = 2
"""The fewest past days with spending that a monthly forecast needs."""
FORECAST_S_MIN: Final = 3 * 3600.0
"""How much of the day must have passed before a daily forecast is made."""

SpendingByDay = Mapping[int, int]
"""Billionths by day."""


def _decimal_text(billionths: str) -> str:
    return format_fixed_point(int(billionths))


@schema_name("BudgetForecast")
class BudgetForecast(Struct, array_like=True, frozen=True):
    """A projection at the average spending rate since `since`.

    Amounts are billionths, stored as strings because they can exceed 64 bits. `used_up_at` is 0 if the budget will last
    the period or is already used up.
    """

    since: Annotated[
        Timestamp,
        Doc(
            "The start of the spending that the forecast extrapolates. It covers today and at most seven earlier days."
        ),
    ]
    per_day: Annotated[
        str, Convert(_decimal_text), Doc("The expected spending per day, as a decimal string.")
    ]
    at_end: Annotated[
        str,
        Convert(_decimal_text),
        Doc("The expected total at the end of the period if nothing is blocked, as a decimal string."),
    ]
    used_up_at: Annotated[
        NullIfEmpty[Timestamp],
        Doc(
            "When the budget is expected to be used up. Null if that is after the period, or has already happened."
        ),
    ]


def period_days(period: str, now: float) -> range:
    """Return the days of the period (`day` or `month`) that contains `now`."""
    today = int(now // DAY_S)
    return range(today, today + 1) if period == "day" else month_containing(today)


async def compute_spending(
    state: State, now: float, keys: Collection[BudgetKey], *, for_forecast: bool = False
) -> dict[tuple[str, str], dict[int, int]]:
    """Return the daily spending of these budgets, by (tenant, workflow). Yields to other tasks as it works.

    `for_forecast` adds the earlier days that a forecast needs.
    """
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
    """Return the total spending in a period, in billionths."""
    return sum([amount for day, amount in by_day.items() if day in period])


def billionths_of(amount: str) -> int:
    """Convert a decimal string to billionths."""
    return int(Decimal(amount) * BILLIONTHS_PER_UNIT)


def status_of(terms: BudgetTerms, spent: int) -> tuple[Status, int]:
    """Return a budget's status and the threshold that it has reached."""
    amount = billionths_of(terms.amount)
    if spent >= amount:
        return "used_up", amount
    if terms.warn is not None and spent >= (threshold := max(int(amount * Decimal(str(terms.warn))), 1)):
        return "warned", threshold
    return "free", 0


def forecast_of(period: str, terms: BudgetTerms, by_day: SpendingByDay, now: float) -> BudgetForecast | None:
    """Forecast a budget's spending, or return None if there is too little data.

    A monthly forecast uses today and the previous seven days, from the first day with spending. A daily forecast uses
    today so far.
    """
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
