"""Converts iCalendar (RFC 5545) events to the periods in which a calendar is closed.

An all-day event closes its days even if it is shown as free, as most holidays are. A timed event closes its time range
unless it is free. Cancelled events and Google's "observances" close nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, tzinfo
from itertools import islice
from typing import Any, Final, NamedTuple

from cli.triggers.ics_recurrence import IcsRule, never_occurs, occurrence_days

PROPERTIES: Final = frozenset((
    "UID", "SUMMARY", "DESCRIPTION", "STATUS", "TRANSP", "X-MICROSOFT-CDO-BUSYSTATUS", "DTSTART", "DTEND", "DURATION",
    "RRULE", "EXRULE", "RDATE", "EXDATE", "RECURRENCE-ID",
))  # fmt: skip
"""The event properties that are read."""

_DAY: Final = timedelta(days=1)
_MINUTE: Final = timedelta(minutes=1)
_WEEKDAYS: Final = ("MO", "TU", "WE", "TH", "FR", "SA", "SU")


class InvalidIcsEvent(Exception):
    """An event cannot be parsed. The message gives the reason, and the caller adds the event's name."""


class ClosedPeriod(NamedTuple):
    """A closed period in wall-clock time, without a zone. Whole days run from midnight to midnight."""

    start: datetime
    end: datetime
    why: str = ""

    @property
    def is_whole(self) -> bool:
        """Whether the period consists of whole days."""
        return self.start.time() == self.end.time() == time()


class IcsRecurrence(NamedTuple):
    """A recurrence rule with its end condition."""

    rule: IcsRule
    times: int | None  # The count includes the first occurrence.
    last: date | None


@dataclass(frozen=True, slots=True)
class IcsEvent:
    """An event and its recurrences, with times in the event's own zone."""

    uid: str
    description: str
    first: ClosedPeriod
    zone: tzinfo | None  # None for floating times.
    calendar_zone: tzinfo | None  # The zone in which its calendar displays it.
    has_unknown_zone: bool  # The zone is defined only inside the file.
    repeats: tuple[IcsRecurrence, ...]
    added: tuple[ClosedPeriod, ...]
    removed: frozenset[date]  # Excluded start times. A plain date excludes every start on that day.
    replaces: date | None  # The occurrence with the same uid that this event overrides.
    ignored_reason: str  # Why the event closes nothing, or "".

    @property
    def is_endless(self) -> bool:
        """Whether the event recurs forever."""
        return any(repeat.times is None and repeat.last is None for repeat in self.repeats)

    def closures(self, replaced: Iterable[date], *, since: date, last: date) -> Iterator[ClosedPeriod]:
        """Yield the occurrences that may overlap the days `since` to `last`, except those `replaced` by
        other events.
        """
        removed = self.removed | _removed(replaced, self.first, self.zone)
        for closure in dict.fromkeys((*self._once(), *self._repeated(since, last))):
            if closure.start not in removed and closure.start.date() not in removed:
                yield closure

    def _once(self) -> Iterator[ClosedPeriod]:
        begin = self.first.start.date()
        if all(repeat.last is None or repeat.last >= begin for repeat in self.repeats):
            yield self.first  # A rule that ends before the start deletes even this one.
        yield from self.added

    def _repeated(self, since: date, last: date) -> Iterator[ClosedPeriod]:
        start, end, why = self.first
        begin = start.date()
        for rule, times, until in self.repeats:
            until = last if until is None else min(last, until)
            if times is None:
                found = occurrence_days(rule, begin, since=max(begin, since - (end - start)), last=until)
            else:
                after = (day for day in occurrence_days(rule, begin, since=begin, last=until) if day != begin)
                found = islice(after, max(0, times - 1))
            yield from (ClosedPeriod(start + (day - begin), end + (day - begin), why) for day in found)


def read_event(raw: Any, home: tzinfo | None) -> IcsEvent:
    """Convert an `icalendar` event. `home` is its calendar's zone, if known. Raises `InvalidIcsEvent`."""
    start = _date_property(raw, "DTSTART")
    if start is None:
        raise InvalidIcsEvent("has no start (DTSTART)")
    zone = start_zone = start.tzinfo if isinstance(start, datetime) else None
    if zone is None or str(zone) == "UTC":
        zone = home or zone  # Programs export local times as UTC.
    first = _closure(start, _end(raw, start, zone), zone, _line(raw, "SUMMARY"))
    if first.is_whole and str(start_zone) == "UTC" and first.start == wall_time(start, None):
        zone = None  # Whole days written as UTC times. The event's other dates use the same form.
    if _values(raw, "EXRULE"):
        raise InvalidIcsEvent(
            "excludes days with a rule (EXRULE), which is not supported: delete them one by one"
        )
    replaces = _date_property(raw, "RECURRENCE-ID")
    if replaces is not None and _values(raw, "RECURRENCE-ID")[0].params.get("RANGE"):
        raise InvalidIcsEvent(
            "changes all later occurrences (RANGE), which is not supported: make it a separate event"
        )
    return IcsEvent(
        uid=_line(raw, "UID"),
        description=_line(raw, "DESCRIPTION"),
        first=first,
        zone=zone,
        calendar_zone=home or zone,
        has_unknown_zone=not first.is_whole
        and start_zone is None
        and "TZID" in _values(raw, "DTSTART")[0].params,
        repeats=tuple(_repeat(rule, first, zone) for rule in _values(raw, "RRULE")),
        added=tuple(_added(raw, first, zone)),
        removed=_removed((each.dt for dates in _values(raw, "EXDATE") for each in dates.dts), first, zone),
        replaces=replaces,
        ignored_reason=_ignored_reason(raw, first),
    )


def wall_time(moment: date, zone: tzinfo | None) -> datetime:
    """Return the naive wall-clock time in `zone`, or as written if there is no zone. A date becomes its midnight."""
    if not isinstance(moment, datetime):
        return datetime.combine(moment, time())
    if moment.tzinfo is not None and zone is not None:
        moment = moment.astimezone(zone)
    return moment.replace(tzinfo=None)


def to_minutes(start: datetime, end: datetime, why: str = "") -> ClosedPeriod:
    """Widen a period to whole minutes, because calendars have no seconds. An end at 23:59 becomes midnight."""
    start = start.replace(second=0, microsecond=0)
    if end > start and (end.second or end.microsecond or (end.hour, end.minute) == (23, 59)):
        end = end.replace(second=0, microsecond=0) + _MINUTE
    return ClosedPeriod(start, end, why)


def _closure(start: date, end: date, zone: tzinfo | None, why: str) -> ClosedPeriod:
    as_written = to_minutes(wall_time(start, None), wall_time(end, None), why)
    if as_written.is_whole:  # Includes whole days written as UTC times.
        return as_written
    return to_minutes(wall_time(start, zone), wall_time(end, zone), why)


def _end(raw: Any, start: date, zone: tzinfo | None) -> date:
    """Return the exclusive end of an event."""
    end, length = _date_property(raw, "DTEND"), next(iter(_values(raw, "DURATION")), None)
    if end is None:
        is_day = not isinstance(start, datetime)
        return start + (length.dt if length is not None else _DAY if is_day else timedelta())
    if wall_time(end, zone) < wall_time(start, zone):
        raise InvalidIcsEvent("ends before it starts")
    if end == start and not isinstance(start, datetime):
        return start + _DAY  # Some programs write an inclusive end.
    return end


def _added(raw: Any, first: ClosedPeriod, zone: tzinfo | None) -> Iterator[ClosedPeriod]:
    for dates in _values(raw, "RDATE"):
        for each in dates.dts:
            begin, end = each.dt if isinstance(each.dt, tuple) else (each.dt, first.end - first.start)
            start = wall_time(begin, zone)
            end = start + end if isinstance(end, timedelta) else wall_time(end, zone)
            yield to_minutes(start, end, first.why)


def _removed(moments: Iterable[date], first: ClosedPeriod, zone: tzinfo | None) -> frozenset[date]:
    """Normalize excluded times. For an all-day event they become dates, however they are written."""
    return frozenset(
        wall_time(moment, zone).date()
        if first.is_whole or not isinstance(moment, datetime)
        else wall_time(moment, zone)
        for moment in moments
    )


def _ignored_reason(raw: Any, first: ClosedPeriod) -> str:
    if _line(raw, "STATUS").upper() == "CANCELLED":
        return "cancelled"
    if first.start == first.end:
        return "have no end"
    if any("Google" in line for line in _text(raw, "DESCRIPTION").splitlines()[1:]):
        return "are observances"  # In every language, the second line explains how to hide observances.
    is_free = _line(raw, "TRANSP").upper() == "TRANSPARENT" or (
        _line(raw, "X-MICROSOFT-CDO-BUSYSTATUS").upper() == "FREE"
    )
    return "are marked as free" if is_free and not first.is_whole else ""


def _repeat(rule: Any, first: ClosedPeriod, zone: tzinfo | None) -> IcsRecurrence:
    """Convert an RRULE. Raises `InvalidIcsEvent` if it is unsupported or never matches."""
    every: Any = next(iter(rule.get("FREQ", [])), "")
    if every not in ("YEARLY", "MONTHLY", "WEEKLY", "DAILY"):
        raise InvalidIcsEvent(
            f"repeats {every or 'by a rule that cannot be read'}: use a daily or less frequent rule"
        )
    times = {"BYHOUR": first.start.hour, "BYMINUTE": first.start.minute, "BYSECOND": 0}
    if any(rule.get(name, [value]) != [value] for name, value in times.items()) or "RSCALE" in rule:
        raise InvalidIcsEvent(
            "repeats by a rule (BYHOUR, RSCALE …) that is not supported: write its dates instead"
        )

    def numbers(name: str) -> frozenset[int]:
        return frozenset(int(each) for each in rule.get(name, []))

    read = IcsRule(
        every,
        interval=max(1, next(iter(rule.get("INTERVAL", [])), 1)),
        months=numbers("BYMONTH"),
        month_days=numbers("BYMONTHDAY"),
        year_days=numbers("BYYEARDAY"),
        weeks=numbers("BYWEEKNO"),
        weekdays=frozenset(
            (each.relative or 0, _WEEKDAYS.index(each.weekday)) for each in rule.get("BYDAY", [])
        ),
        positions=numbers("BYSETPOS"),
        week_start=_WEEKDAYS.index(str(rule.get("WKST", ["MO"])[0])),
    )
    if never_occurs(read, first.start.date()):
        raise InvalidIcsEvent(f"repeats on days that never occur ({rule.to_ical().decode()})")
    return IcsRecurrence(read, next(iter(rule.get("COUNT", [])), None), _last_start_day(rule, first, zone))


def _last_start_day(rule: Any, first: ClosedPeriod, zone: tzinfo | None) -> date | None:
    """Return the last day on which an occurrence may start, or None if the rule has no UNTIL."""
    until = next(iter(rule.get("UNTIL", [])), None)
    if until is None:
        return None
    shown = wall_time(until, zone)
    is_exact = isinstance(until, datetime) and (until.tzinfo is None or zone is not None)
    return shown.date() - (_DAY if is_exact and shown.time() < first.start.time() else timedelta())


def _values(raw: Any, name: str) -> list[Any]:
    """Return all non-empty values of a property. Raises `InvalidIcsEvent` if one cannot be parsed."""
    from icalendar.prop import vBroken

    found = raw.get(name, [])
    values = found if isinstance(found, list) else [found]
    for value in values:
        if isinstance(value, vBroken) and value.strip():
            raise InvalidIcsEvent(f"{name} cannot be {value.strip()[:60]!r}")
    return [value for value in values if not isinstance(value, vBroken)]


def _date_property(raw: Any, name: str) -> date | None:
    values = _values(raw, name)
    if not values:
        return None
    moment = values[0].dt
    if not isinstance(moment, date):
        raise InvalidIcsEvent(f"{name} is not a date")
    return moment


def _text(raw: Any, name: str) -> str:
    return str(next(iter(_values(raw, name)), ""))


def _line(raw: Any, name: str) -> str:
    """Return the first line of a text property, with whitespace collapsed."""
    return " ".join(_text(raw, name).strip().partition("\n")[0].split())
