"""Calendars: when an office, a shop or a production is closed, on the clocks of whichever zone a schedule has."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from operator import attrgetter
from typing import Any, Final, NamedTuple

from node.features.triggers.recurrence.clock_changes import EPOCH
from node.features.triggers.recurrence.cron_fields import WEEKDAY, WEEKDAYS, parse_field_value
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.user_input import normalize_text, read_time

CLOSED_MAX: Final = 10_000
WHY_CHARS_MAX: Final = 200

_DAY: Final = timedelta(days=1)
_MINUTE: Final = timedelta(minutes=1)
_LAST_MINUTE: Final = time(23, 59)


class CalendarClosure(NamedTuple):
    """Closed at `start <= local < end`."""

    start: datetime
    end: datetime
    why: str


@dataclass(frozen=True, slots=True)
class BusinessCalendar:
    """All times are local ones, to the minute."""

    weekdays: frozenset[int]  # that are open, Monday is 0; at least one
    closed: tuple[CalendarClosure, ...]  # in order of start and end
    starts: tuple[datetime, ...]  # theirs
    until: date | None  # the last day for which closed days are known
    after: list[datetime]  # the first open time behind each of `closed`: there may be ten thousand in a row
    before: list[datetime]  # the last open one before it

    def why_closed(self, local: datetime) -> str:
        """Empty: it is open."""
        if (index := self._closure_index(local)) is not None:
            return self.closed[index].why
        return "" if local.weekday() in self.weekdays else f"closed on {_weekday_name(local)}s"

    def next_open(self, local: datetime) -> datetime:
        """For a time in a partial closure the first open minute after it; for one on a day that is wholly closed the
        same clock time of the next day that is not, or the first open minute after that.
        """
        day = self.first_open(datetime.combine(local, time.min)).date()
        return self.first_open(max(local, datetime.combine(day, local.time())))

    def previous_open(self, local: datetime) -> datetime:
        """As `next_open`, the other way: the last open minute before."""
        day = self.last_open(datetime.combine(local, _LAST_MINUTE)).date()
        return self.last_open(min(local, datetime.combine(day, local.time())))

    def first_open(self, local: datetime) -> datetime:
        """This time if it is open, else the first open minute after it."""
        while True:
            if (index := self._closure_index(local)) is not None:
                local = self.after[index]
            elif local.weekday() not in self.weekdays:
                local = datetime.combine(local, time.min) + _DAY
            else:
                return local

    def last_open(self, local: datetime) -> datetime:
        """This time if it is open, else the last open minute before it."""
        while True:
            if (index := self._closure_index(local)) is not None:
                local = self.before[index]
            elif local.weekday() not in self.weekdays:
                local = datetime.combine(local, time.min) - _MINUTE
            else:
                return local

    def _closure_index(self, local: datetime) -> int | None:
        """The place of the closure in `closed`."""
        index = bisect_right(self.starts, local) - 1
        return index if index >= 0 and local < self.closed[index].end else None


def parse_calendar(data: Any) -> BusinessCalendar:
    """Of the JSON of a calendar. Raises WhenInvalid, whose path is as in the body: "closed[3].to"."""
    _check_keys(data, "", ("open", "closed", "until"))
    closed = data.get("closed", ())
    if not isinstance(closed, list | tuple):
        raise WhenInvalid("closed", "is a list of days and times")
    if len(closed) > CLOSED_MAX:
        raise WhenInvalid("closed", f"has {len(closed)} entries; closed_max is {CLOSED_MAX}")
    until = data.get("until")
    in_order = tuple(
        _sorted_closures([_parse_closure(entry, f"closed[{index}]") for index, entry in enumerate(closed)])
    )
    calendar = BusinessCalendar(
        _parse_weekdays(data.get("open")),
        in_order,
        tuple(each.start for each in in_order),
        None if until is None else _parse_local_time(until, "until").date(),
        [each.end for each in in_order],
        [each.start - _MINUTE for each in in_order],
    )
    for index in range(len(in_order)):  # each by those that were found before it
        calendar.before[index] = calendar.last_open(calendar.before[index])
        calendar.after[-1 - index] = calendar.first_open(calendar.after[-1 - index])
    return calendar


def _parse_weekdays(given: Any) -> frozenset[int]:
    if given is None:
        return frozenset(range(7))
    if not isinstance(given, list | tuple):
        raise WhenInvalid("open", 'is a list of weekdays: ["MON", "TUE"]')
    if not given:
        raise WhenInvalid("open", "needs at least one weekday")
    numbers = (
        parse_field_value(WEEKDAY, normalize_text(day, f"open[{index}]", 20).upper(), f"open[{index}]")
        for index, day in enumerate(given)
    )
    return frozenset((number - 1) % 7 for number in numbers)  # cron's Monday is 1


def _parse_closure(entry: Any, path: str) -> CalendarClosure:
    _check_keys(entry, path, ("on", "from", "to", "why"))
    why = normalize_text(entry["why"], f"{path}.why", WHY_CHARS_MAX) if entry.get("why") else "closed"
    if "on" in entry:
        if "from" in entry or "to" in entry:
            raise WhenInvalid(path, 'has either "on", or "from" and "to"')
        start = _parse_local_time(entry["on"], f"{path}.on")
        if start.time() != time.min:
            raise WhenInvalid(f"{path}.on", 'is a day; write "from" and "to" for a part of it')
        return CalendarClosure(start, start + _DAY, why)
    for name in ("from", "to"):
        if name not in entry:
            raise WhenInvalid(f"{path}.{name}", 'is missing: an entry has "on", or "from" and "to"')
    start, end = (
        _parse_local_time(entry["from"], f"{path}.from"),
        _parse_local_time(entry["to"], f"{path}.to"),
    )
    if len(str(entry["to"]).strip()) <= len("2027-01-01") or (end.hour, end.minute) == (23, 59):
        end = datetime.combine(end, time.min) + _DAY  # a day as the last one is closed as well, to its end
    if end <= start:
        raise WhenInvalid(f"{path}.to", f"{end:%Y-%m-%d %H:%M} is not after {start:%Y-%m-%d %H:%M}")
    return CalendarClosure(start, end, why)


def _sorted_closures(closed: list[CalendarClosure]) -> Iterator[CalendarClosure]:
    """Without those that end no later than one before them: so the last that has begun is the last to end."""
    covered = EPOCH
    for each in sorted(closed, key=attrgetter("start")):
        if each.end > covered:
            yield each
            covered = each.end


def _parse_local_time(given: Any, path: str) -> datetime:
    local = read_time(given, path)
    if local.tzinfo is not None:
        raise WhenInvalid(path, "counts on the clocks of each schedule's zone: leave out the offset")
    return local.replace(second=0)


def _check_keys(data: Any, path: str, known: tuple[str, ...]) -> None:
    if not isinstance(data, Mapping):
        raise WhenInvalid(path, f"is an object with {', '.join(known)}")
    for name in data:
        if name not in known:
            field_path = f"{path}.{name}" if path else str(name)
            raise WhenInvalid(field_path, f"is unknown; there are {', '.join(known)}")


def _weekday_name(local: datetime) -> str:
    return WEEKDAYS[(local.weekday() + 1) % 7].capitalize()
