"""Business calendars: the times when an office, shop or factory is closed, in each schedule's time zone."""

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
    """A closed period: `start <= local < end`."""

    start: datetime
    end: datetime
    why: str


@dataclass(frozen=True, slots=True)
class BusinessCalendar:
    """The open weekdays and closed periods of a calendar. All times are local, with a precision of one minute."""

    weekdays: frozenset[int]  # The open weekdays (Monday is 0). There is at least one.
    closed: tuple[CalendarClosure, ...]  # Sorted by both start and end.
    starts: tuple[datetime, ...]  # The start of each closure.
    until: date | None  # the last day for which closed days are known
    # The first open time after each closure. Precomputed, because ten thousand can be adjacent.
    after: list[datetime]
    before: list[datetime]  # The last open time before each closure.

    def why_closed(self, local: datetime) -> str:
        """Return why the calendar is closed at this time, or "" if it is open."""
        if (index := self._closure_index(local)) is not None:
            return self.closed[index].why
        return "" if local.weekday() in self.weekdays else f"closed on {_weekday_name(local)}s"

    def next_open(self, local: datetime) -> datetime:
        """Return the later time to which a run at a closed time is moved.

        On a partly closed day, that is the next open minute. On a fully closed day, it is the same time on the next day
        that is not fully closed, or the first open minute after that.
        """
        day = self.first_open(datetime.combine(local, time.min)).date()
        return self.first_open(max(local, datetime.combine(day, local.time())))

    def previous_open(self, local: datetime) -> datetime:
        """Return the earlier time to which a run at a closed time is moved. This mirrors `next_open`."""
        day = self.last_open(datetime.combine(local, _LAST_MINUTE)).date()
        return self.last_open(min(local, datetime.combine(day, local.time())))

    def first_open(self, local: datetime) -> datetime:
        """Return this time if it is open, or else the first open minute after it."""
        while True:
            if (index := self._closure_index(local)) is not None:
                local = self.after[index]
            elif local.weekday() not in self.weekdays:
                local = datetime.combine(local, time.min) + _DAY
            else:
                return local

    def last_open(self, local: datetime) -> datetime:
        """Return this time if it is open, or else the last open minute before it."""
        while True:
            if (index := self._closure_index(local)) is not None:
                local = self.before[index]
            elif local.weekday() not in self.weekdays:
                local = datetime.combine(local, time.min) - _MINUTE
            else:
                return local

    def _closure_index(self, local: datetime) -> int | None:
        """Return the index in `closed` of the closure that contains this time, or None."""
        index = bisect_right(self.starts, local) - 1
        return index if index >= 0 and local < self.closed[index].end else None


def parse_calendar(data: Any) -> BusinessCalendar:
    """Parse the JSON of a calendar. Raises `WhenInvalid` with a path in the body, such as `closed[3].to`."""
    _check_keys(data, "", ("open", "closed", "until"))
    closed = data.get("closed", ())
    if not isinstance(closed, list | tuple):
        raise WhenInvalid("closed", "must be a list of days and times")
    if len(closed) > CLOSED_MAX:
        raise WhenInvalid("closed", f"has {len(closed)} entries, but the limit (closed_max) is {CLOSED_MAX}")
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
    for index in range(len(in_order)):  # Each result reuses the previous ones.
        calendar.before[index] = calendar.last_open(calendar.before[index])
        calendar.after[-1 - index] = calendar.first_open(calendar.after[-1 - index])
    return calendar


def _parse_weekdays(given: Any) -> frozenset[int]:
    if given is None:
        return frozenset(range(7))
    if not isinstance(given, list | tuple):
        raise WhenInvalid("open", 'must be a list of weekdays, such as ["MON", "TUE"]')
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
            raise WhenInvalid(path, 'must have either "on", or "from" and "to"')
        start = _parse_local_time(entry["on"], f"{path}.on")
        if start.time() != time.min:
            raise WhenInvalid(f"{path}.on", 'must be a whole day; use "from" and "to" for part of a day')
        return CalendarClosure(start, start + _DAY, why)
    for name in ("from", "to"):
        if name not in entry:
            raise WhenInvalid(f"{path}.{name}", 'is missing: an entry needs "on", or "from" and "to"')
    start, end = (
        _parse_local_time(entry["from"], f"{path}.from"),
        _parse_local_time(entry["to"], f"{path}.to"),
    )
    if len(str(entry["to"]).strip()) <= len("2027-01-01") or (end.hour, end.minute) == (23, 59):
        end = datetime.combine(end, time.min) + _DAY  # The last day is closed until its end.
    if end <= start:
        raise WhenInvalid(f"{path}.to", f"{end:%Y-%m-%d %H:%M} is not after {start:%Y-%m-%d %H:%M}")
    return CalendarClosure(start, end, why)


def _sorted_closures(closed: list[CalendarClosure]) -> Iterator[CalendarClosure]:
    """Yield the closures by start, without those contained in an earlier one. The ends are then sorted too."""
    covered = EPOCH
    for each in sorted(closed, key=attrgetter("start")):
        if each.end > covered:
            yield each
            covered = each.end


def _parse_local_time(given: Any, path: str) -> datetime:
    local = read_time(given, path)
    if local.tzinfo is not None:
        raise WhenInvalid(path, "is read in each schedule's own time zone; remove the offset")
    return local.replace(second=0)


def _check_keys(data: Any, path: str, known: tuple[str, ...]) -> None:
    if not isinstance(data, Mapping):
        raise WhenInvalid(path, f"must be an object with {', '.join(known)}")
    for name in data:
        if name not in known:
            field_path = f"{path}.{name}" if path else str(name)
            raise WhenInvalid(field_path, f"is not a known field; the known fields are {', '.join(known)}")


def _weekday_name(local: datetime) -> str:
    return WEEKDAYS[(local.weekday() + 1) % 7].capitalize()
