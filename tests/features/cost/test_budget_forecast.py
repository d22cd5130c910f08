"""Periods, thresholds, and the day on which a budget will be used up."""

from __future__ import annotations

from datetime import datetime

import pytest

from node.coordinator.state.cost.usage import DAY_S
from node.features.cost.budgets.spending import forecast_of, period_days, status_of
from node.features.cost.budgets.table import BudgetTerms
from node.features.cost.money import BILLIONTHS_PER_UNIT


def at(text: str) -> float:
    return datetime.fromisoformat(f"{text}+00:00").timestamp()


def daily(first: str, *amounts: int) -> dict[int, int]:
    return {
        int(at(f"{first}T00:00") // DAY_S) + day: amount * BILLIONTHS_PER_UNIT
        for day, amount in enumerate(amounts)
    }


@pytest.mark.parametrize(
    ("now", "first", "following"),
    [
        ("2026-12-31T23:59:59", "2026-12-01", "2027-01-01"),
        ("2027-01-01T00:00:00", "2027-01-01", "2027-02-01"),
        ("2028-02-29T12:00:00", "2028-02-01", "2028-03-01"),
        ("2027-11-30T12:00:00", "2027-11-01", "2027-12-01"),
    ],
)
def test_a_monthly_period_is_a_calendar_month(now, first, following):
    days = period_days("month", at(now))
    assert (days.start * DAY_S, days.stop * DAY_S) == (at(f"{first}T00:00"), at(f"{following}T00:00"))


def test_thresholds_are_reached_to_the_last_digit():
    terms = BudgetTerms("1.10", warn=0.7)
    found = [status_of(terms, spent)[0] for spent in (769_999_999, 770_000_000, 1_099_999_999, 1_100_000_000)]
    assert found == ["free", "warned", "warned", "used_up"]
    assert status_of(BudgetTerms("0.000000001", warn=0.5), 0) == ("free", 0)


def test_a_monthly_forecast_extrapolates_the_last_week():
    spent = daily("2027-01-01", 300, 0, *[10] * 7, 5)
    forecast = forecast_of("month", BudgetTerms("425"), spent, at("2027-01-10T12:00"))
    assert (int(forecast.per_day), int(forecast.at_end)) == (
        10 * BILLIONTHS_PER_UNIT,
        590 * BILLIONTHS_PER_UNIT,
    )
    assert forecast.used_up_at == pytest.approx(at("2027-01-15T12:00"), abs=1)
    for amount in ("375", "591"):
        assert not forecast_of("month", BudgetTerms(amount), spent, at("2027-01-10T12:00")).used_up_at


def test_days_before_the_month_count_towards_its_rate_but_not_its_cost():
    forecast = forecast_of(
        "month", BudgetTerms("100"), daily("2026-12-29", 10, 10, 10), at("2027-01-01T00:00")
    )
    assert forecast.used_up_at == pytest.approx(at("2027-01-11T00:00"), abs=1)


def test_too_little_data_gives_no_forecast():
    spent = daily("2027-01-09", 10, 10)
    assert forecast_of("month", BudgetTerms("100"), spent, at("2027-01-10T23:00")) is None
    assert forecast_of("day", BudgetTerms("100"), spent, at("2027-01-10T02:59")) is None
    assert forecast_of("day", BudgetTerms("100"), spent, at("2027-01-11T12:00")) is None
    forecast = forecast_of("day", BudgetTerms("20"), spent, at("2027-01-10T03:00"))
    assert forecast.used_up_at == pytest.approx(at("2027-01-10T06:00"), abs=1)
