"""On which days an event repeats: the recurrence rules of iCalendar (RFC 5545, section 3.3.10), in whole days.

The work is bounded by the days that are asked about, whatever a rule says. python-dateutil has no such bound: it looks
for a 30 February until the year 9999. COUNT and UNTIL are up to the caller.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import date
from typing import Final, Literal

# Within so many years each day comes that there is: a 29 February that is a Monday may take forty.
_SEARCH_YEARS: Final = 41


@dataclass(frozen=True, slots=True)
class IcsRule:
    """Empty: not restricted. Numbers below 0 count from the end."""

    every: Literal["YEARLY", "MONTHLY", "WEEKLY", "DAILY"]
    interval: int = 1
    months: frozenset[int] = frozenset()
    month_days: frozenset[int] = frozenset()
    year_days: frozenset[int] = frozenset()
    weeks: frozenset[int] = frozenset()
    weekdays: frozenset[tuple[int, int]] = frozenset()
    """(which one, 0 for each; day of the week, 0 is Monday). Which one: of the month, or of the year."""
    positions: frozenset[int] = frozenset()
    """Of the days that the rest gives for one year, month, week or day, only these."""
    week_start: int = 0

    def with_defaults(self, start: date) -> IcsRule:
        """What a rule leaves open comes from the day on which the event begins."""
        if self.month_days or self.year_days or self.weeks or self.weekdays or self.every == "DAILY":
            return self
        if self.every == "WEEKLY":
            return replace(self, weekdays=frozenset({(0, start.weekday())}))
        months = self.months or (frozenset({start.month}) if self.every == "YEARLY" else self.months)
        return replace(self, months=months, month_days=frozenset({start.day}))


def occurrence_days(rule: IcsRule, start: date, *, since: date, last: date) -> Iterator[date]:
    """The days of a rule that begins at `start`, from `since` to `last`."""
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
    """Whether there is no such day, as 30 February."""
    last = date(min(start.year + _SEARCH_YEARS, date.max.year), 12, 31)
    return (
        next(
            occurrence_days(replace(rule.with_defaults(start), interval=1), start, since=start, last=last),
            None,
        )
        is None
    )


def _periods(rule: IcsRule, start: date, since: date, last: date) -> Iterator[list[date]]:
    """Days by year, month, week or day, from the one of `since` on; fewer where the months and their days are known."""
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
    """first, first + step, …, up to `last`, from the one on that `now` is in."""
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
    """The number of its week, and the same from the end of the year. A week belongs to the year that has four days of
    it."""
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
