"""Expands iCalendar recurrence rules (RFC 5545, section 3.3.10) to whole days.

The work is bounded by the requested date range, whatever the rule is. python-dateutil has no such bound, and searches
for a 30 February until the year 9999. The caller applies COUNT and UNTIL.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import date
from typing import Final, Literal

# Every possible day occurs within this many years. A 29 February on a Monday can take 40.
_SEARCH_YEARS: Final = 41


@dataclass(frozen=True, slots=True)
class IcsRule:
    """A recurrence rule. An empty set means no restriction, and negative numbers count from the end."""

    every: Literal["YEARLY", "MONTHLY", "WEEKLY", "DAILY"]
    interval: int = 1
    months: frozenset[int] = frozenset()
    month_days: frozenset[int] = frozenset()
    year_days: frozenset[int] = frozenset()
    weeks: frozenset[int] = frozenset()
    weekdays: frozenset[tuple[int, int]] = frozenset()
    """Pairs of (ordinal within the month or year, or 0 for every one; weekday, where 0 is Monday)."""
    positions: frozenset[int] = frozenset()
    """BYSETPOS: the positions to select among the matching days of each year, month, week or day."""
    week_start: int = 0

    def with_defaults(self, start: date) -> IcsRule:
        """Return the rule with its unspecified parts taken from the event's start date."""
        if self.month_days or self.year_days or self.weeks or self.weekdays or self.every == "DAILY":
            return self
        if self.every == "WEEKLY":
            return replace(self, weekdays=frozenset({(0, start.weekday())}))
        months = self.months or (frozenset({start.month}) if self.every == "YEARLY" else self.months)
        return replace(self, months=months, month_days=frozenset({start.day}))


def occurrence_days(rule: IcsRule, start: date, *, since: date, last: date) -> Iterator[date]:
    """Yield the days from `since` to `last` that match a rule that starts on `start`."""
    rule = rule.with_defaults(start)
    since = max(start, since)
    for period in _periods(rule, start, since, last):
        found = [day for day in period if _matches(rule, day)]
        if rule.positions:
            count = len(found)
            indexes = {position - 1 if position > 0 else count + position for position in rule.positions}
            found = [found[position] for position in sorted(indexes) if 0 <= position < count]
        yield from (day for day in found if since <= day <= last)


def never_occurs(rule: IcsRule, start: date) -> bool:
    """Return whether no day can match the rule, as with 30 February."""
    last = date(min(start.year + _SEARCH_YEARS, date.max.year), 12, 31)
    return (
        next(
            occurrence_days(replace(rule.with_defaults(start), interval=1), start, since=start, last=last),
            None,
        )
        is None
    )


def _periods(rule: IcsRule, start: date, since: date, last: date) -> Iterator[list[date]]:
    """Yield the candidate days of each year, month, week or day, starting with the period that contains `since`.

    The rule's months and days of the month narrow the candidates where possible.
    """
    if rule.every == "YEARLY":
        for year in _steps(start.year, rule.interval, since.year, last.year):
            months = sorted(rule.months) or range(1, 13)
            yield [day for month in months for day in _month(rule, year, month)]
    elif rule.every == "MONTHLY":
        first, now, end = (day.year * 12 + day.month - 1 for day in (start, since, last))
        for number in _steps(first, rule.interval, now, end):
            yield _month(rule, number // 12, number % 12 + 1)
    else:
        length = 7 if rule.every == "WEEKLY" else 1
        first = start.toordinal() - ((start.weekday() - rule.week_start) % 7 if length == 7 else 0)
        for number in _steps(first, rule.interval * length, since.toordinal(), last.toordinal()):
            end = min(number + length, date.max.toordinal() + 1)
            yield [date.fromordinal(each) for each in range(max(number, 1), end)]


def _steps(first: int, step: int, now: int, last: int) -> range:
    """Return the period starts `first`, `first + step`, … up to `last`, from the period that contains `now`."""
    return range(first + max(0, now - first) // step * step, last + 1, step)


def _month(rule: IcsRule, year: int, month: int) -> list[date]:
    length = _month_length(year, month)
    numbers = range(1, length + 1)
    if rule.month_days:
        given = {day if day > 0 else length + 1 + day for day in rule.month_days}
        return [date(year, month, day) for day in sorted(given) if day in numbers]
    return [date(year, month, day) for day in numbers]


def _month_length(year: int, month: int) -> int:
    return 31 if month == 12 else (date(year, month + 1, 1) - date(year, month, 1)).days


def _matches(rule: IcsRule, day: date) -> bool:
    if rule.months and day.month not in rule.months:
        return False
    if rule.month_days:
        length = _month_length(day.year, day.month)
        if day.day not in rule.month_days and day.day - length - 1 not in rule.month_days:
            return False
    if rule.year_days:
        number, length = day.timetuple().tm_yday, date(day.year, 12, 31).timetuple().tm_yday
        if number not in rule.year_days and number - length - 1 not in rule.year_days:
            return False
    if rule.weeks and not rule.weeks.intersection(_week(day, rule.week_start)):
        return False
    return not rule.weekdays or any(_is_weekday(rule, day, *each) for each in rule.weekdays)


def _week(day: date, week_start: int) -> tuple[int, int]:
    """Return the day's week number, counted from the start and from the end of the year.

    A week belongs to the year that contains at least four of its days.
    """
    fourth = day.toordinal() - (day.weekday() - week_start) % 7 + 3
    year = date.fromordinal(min(fourth, date.max.toordinal())).year
    first, end = date(year, 1, 1).toordinal(), date(year, 12, 31).toordinal()
    return (fourth - first) // 7 + 1, -((end - fourth) // 7 + 1)


def _is_weekday(rule: IcsRule, day: date, which: int, weekday: int) -> bool:
    if day.weekday() != weekday:
        return False
    if which == 0 or rule.every in ("WEEKLY", "DAILY"):
        return True
    if rule.every == "MONTHLY" or rule.months:
        number, length = day.day, _month_length(day.year, day.month)
    else:
        number, length = day.timetuple().tm_yday, date(day.year, 12, 31).timetuple().tm_yday
    return which == ((number - 1) // 7 + 1 if which > 0 else -((length - number) // 7 + 1))
