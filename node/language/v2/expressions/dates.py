"""Date functions of language version 2.

A date is an aware instant with a UTC offset. Strings without a zone are UTC. The fixed units are second, minute, hour,
day and week. Months and years follow the calendar: 31 January + 1 month is 28 or 29 February.

The start and length of a day depend on a time zone, which a date does not carry. Functions therefore take an optional
IANA name as their last argument (`*zone`). With a zone, days and weeks are whole calendar days and preserve the local
hour across a clock change. Without one, a day is 24 hours.
"""

from __future__ import annotations

import re
from calendar import monthrange
from datetime import UTC, date, datetime, time, timedelta
from email.utils import parsedate_to_datetime
from typing import Final
from zoneinfo import ZoneInfo

from node.language.datetimes import AmbiguousDatetime, parse_iso_datetime, parse_mail_date
from node.language.v2.expressions.date_patterns import PATTERN_CHARS_MAX, pattern_problem
from node.language.v2.expressions.operators import kind_name, number
from node.language.v2.expressions.scope import ExpressionError, emulate_release_0_1, reject_mistake
from node.language.v2.expressions.time_zones import from_local_time, with_offset, zone_of
from node.language.values import Value

_UNIX_SECONDS = re.compile(r"(?<!%)((?:%%)*)%s")
_SECONDS = {"second": 1.0, "minute": 60.0, "hour": 3600.0, "day": 86400.0, "week": 604800.0}
_DAYS: Final = {"day": 1, "week": 7}
_MONTHS: Final = {"month": 1, "year": 12}


def to_date(value: Value, *zone: Value) -> datetime:
    """Convert a date, Unix seconds, or an RFC 3339, ISO 8601, RFC 822 or RFC 1123 string to a date.

    If a zone is given, the result has that zone's offset, and a string without a zone is read as local time there.
    """
    tz = _zone(zone)
    instant = _parse(value) if type(value) is str else _to_datetime(value)
    if tz is None:
        return instant if instant.tzinfo is not None else instant.replace(tzinfo=UTC)
    try:
        return from_local_time(instant, tz) if instant.tzinfo is None else with_offset(instant, tz)
    except OverflowError:
        raise ExpressionError(
            f"{instant.isoformat()} is outside the range of dates in this time zone"
        ) from None


def _to_datetime(value: Value) -> datetime:
    if type(value) is datetime:
        return value
    return from_epoch(number(value, "a date"))


def _zone(names: tuple[Value, ...]) -> ZoneInfo | None:
    if not names:
        return None
    if type(names[0]) is not str:
        raise ExpressionError(
            f'the time zone must be a string such as "Asia/Bangkok", got {kind_name(names[0])}'
        )
    return zone_of(names[0])


def to_local_time(value: Value, *zone: Value) -> datetime:
    """Return the local time in the zone, or at the date's own offset if no zone is given."""
    tz, instant = _zone(zone), to_date(value, *zone)
    return instant if tz is None else instant.astimezone(tz)


def has_zone(text: str) -> bool | None:
    """Return whether a date string includes a zone, or None if it is not a date."""
    try:
        return _parse(text).tzinfo is not None
    except ExpressionError:
        return None


def _parse(text: str) -> datetime:
    if emulate_release_0_1.get():
        return _parse_legacy(text)
    try:
        return parse_iso_datetime(text)
    except ValueError as iso_error:
        try:
            return parse_mail_date(text)
        except ValueError as mail_error:
            reasons = [
                str(error) for error in (iso_error, mail_error) if isinstance(error, AmbiguousDatetime)
            ]
            hint = reasons[0] if reasons else "use 2026-01-31, 2026-01-31T12:00:00Z or Unix seconds"
            raise ExpressionError(f"{text[:60]!r} is not a date; {hint}") from None


def _parse_legacy(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text.strip())
    except ValueError:
        try:
            return parsedate_to_datetime(text)
        except (ValueError, TypeError, IndexError, OverflowError) as error:
            raise ExpressionError(f"{text[:60]!r} is not a date") from error


def from_epoch(seconds: float) -> datetime:
    try:
        return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)
    except (OverflowError, ValueError) as error:
        raise ExpressionError(f"{seconds} seconds is out of the range of dates") from error


def from_epoch_millis(milliseconds: float) -> datetime:
    """Convert Unix milliseconds, and reject the seconds of 2001 to 2099, which would give early 1970.

    A whole hour is accepted, because it can be a date of birth.
    """
    if 1e9 <= milliseconds < 4.1e9 and milliseconds % 3_600_000:
        reject_mistake(
            "the number looks like seconds, and would give a date in 1970; use fromEpoch(x), "
            "or fromEpoch(x / 1000) if that date is right"
        )
    return from_epoch(milliseconds / 1000.0)


def epoch(value: Value) -> float:
    return to_date(value).timestamp()


def unit_of(name: Value) -> str:
    """Return the singular form of a unit name. Raises `ExpressionError` for an unknown unit."""
    if type(name) is not str:
        raise ExpressionError(f'the unit must be a string such as "day", got {kind_name(name)}')
    unit = name.removesuffix("s")
    if unit not in _SECONDS and unit not in _MONTHS:
        raise ExpressionError(f"unknown unit {name!r}: use second, minute, hour, day, week, month or year")
    return unit


def add(value: Value, amount: Value, unit_name: Value = "second", *zone: Value) -> datetime:
    instant, count = to_date(value, *zone), number(amount, "dateAdd")
    unit, tz = unit_of(unit_name), _zone(zone)
    try:
        if unit in _MONTHS:
            return _shift_by_calendar(instant, tz, months=_months(count, unit))
        if tz is None or unit not in _DAYS:
            moved = instant + timedelta(seconds=count * _SECONDS[unit])
            return moved if tz is None else with_offset(moved, tz)
        return _shift_by_calendar(instant, tz, days=_require_integer(count * _DAYS[unit], count, unit))
    except ExpressionError:
        raise
    except (OverflowError, ValueError) as error:
        raise ExpressionError(f"dateAdd leaves the range of dates: {error}") from error


def _shift_by_calendar(
    instant: datetime, zone: ZoneInfo | None, *, months: int = 0, days: int = 0
) -> datetime:
    """Add calendar months and days in the zone, or at the date's own offset, and preserve the time of day."""
    if not months and not days:  # This also preserves the second occurrence of a repeated hour.
        return instant
    local_time = instant if zone is None else instant.astimezone(zone).replace(tzinfo=None)
    years, month = divmod(local_time.month - 1 + months, 12)
    year = local_time.year + years
    local_time = local_time.replace(
        year=year, month=month + 1, day=min(local_time.day, monthrange(year, month + 1)[1])
    )
    local_time += timedelta(days=days)
    return local_time if zone is None else from_local_time(local_time, zone)


def _months(count: float, unit: str) -> int:
    """Convert to a whole number of months. A fraction of a month has no defined length."""
    if emulate_release_0_1.get():
        return int(count) * _MONTHS[unit]
    return _require_integer(count * _MONTHS[unit], count, unit)


def _require_integer(total: float, count: float, unit: str) -> int:
    """Return a number of months or calendar days as an int. Raises `ExpressionError` for a fraction."""
    rounded = round(total, 9)  # 0.1 * 3 * 10 is a little more than 3
    if not rounded.is_integer():
        whole, smaller = ("months", "days") if unit in _MONTHS else ("days in a time zone", "hours")
        raise ExpressionError(f"{count:g} {unit}s is not a whole number of {whole}; use {smaller}")
    return int(rounded)


def difference(left: Value, right: Value, unit_name: Value = "second", *zone: Value) -> float:
    """Return `left - right` in the given unit.

    Months, years, and days in a zone count only complete units: as many as can be added to `right` without passing
    `left`.
    """
    unit, tz = unit_of(unit_name), _zone(zone)
    if unit in _MONTHS and emulate_release_0_1.get():
        raise ExpressionError("dateDiff counts in seconds, minutes, hours, days or weeks")
    end, start = to_date(left, *zone), to_date(right, *zone)
    if unit in _MONTHS or (tz is not None and unit in _DAYS):
        return float(_elapsed_units(end, start, unit, tz))
    return (end - start).total_seconds() / _SECONDS[unit]


def _elapsed_units(end: datetime, start: datetime, unit: str, zone: ZoneInfo | None) -> int:
    sign = 1 if end >= start else -1
    first = start if zone is None else start.astimezone(zone)
    last = end.astimezone(first.tzinfo)
    if unit in _DAYS:
        units = abs(last.date() - first.date()).days // _DAYS[unit]
    else:
        units = abs((last.year - first.year) * 12 + last.month - first.month) // _MONTHS[unit]
    while units > 0:
        many = sign * units
        reached = _shift_by_calendar(
            start, zone, days=many * _DAYS.get(unit, 0), months=many * _MONTHS.get(unit, 0)
        )
        if (reached <= end) if sign > 0 else (reached >= end):
            break
        units -= 1
    return sign * units


def start_of(value: Value, unit_name: Value, *zone: Value) -> datetime:
    """Return the start of the second, minute, hour, day, week (Monday), month or year that contains a date."""
    unit, tz, local_time = unit_of(unit_name), _zone(zone), to_local_time(value, *zone)
    if unit not in _DAYS and unit not in _MONTHS:
        over = timedelta(
            minutes=local_time.minute if unit == "hour" else 0,
            seconds=local_time.second if unit != "second" else 0,
            microseconds=local_time.microsecond,
        )
        return to_date(value, *zone) - over
    day = local_time.date()
    if unit == "week":
        day = date.fromordinal(max(day.toordinal() - day.weekday(), 1))
    elif unit in _MONTHS:
        day = day.replace(day=1, month=1 if unit == "year" else day.month)
    midnight = datetime.combine(day, time())
    return midnight.replace(tzinfo=local_time.tzinfo) if tz is None else from_local_time(midnight, tz)


def format_date(value: Value, pattern: Value = None, *zone: Value) -> str:
    """Format a date as RFC 3339, or with a strftime pattern such as `%d.%m.%Y`."""
    if pattern is None:
        return to_date(value, *zone).isoformat().replace("+00:00", "Z")
    instant = to_local_time(value, *zone)
    if type(pattern) is not str or len(pattern) > PATTERN_CHARS_MAX:
        limit = f"a pattern of at most {PATTERN_CHARS_MAX} characters"
        raise ExpressionError(f'formatDate needs {limit}, such as "%Y-%m-%d"')
    if not emulate_release_0_1.get():
        problem = pattern_problem(pattern)
        if problem is not None:
            raise ExpressionError(problem)
        # Python formats `%s` as if the date were in the machine's time zone.
        pattern = _UNIX_SECONDS.sub(lambda found: found[1] + str(int(instant.timestamp() // 1)), pattern)
    try:
        return instant.strftime(pattern)
    except (ValueError, UnicodeError) as error:
        raise ExpressionError(f"cannot write a date as {pattern!r}: {error}") from error
