"""Reads closed days from .ics files, as exported by calendar apps, schools and holiday sites.

Events are parsed with `icalendar`, which `thaiyyal-node[calendars]` installs. An unreadable event is an error that
names the event, because skipping it would let schedules run on a closed day.
"""

from __future__ import annotations

import re
import warnings
from collections import defaultdict
from collections.abc import Iterable
from datetime import date, timedelta, tzinfo
from typing import Final, NamedTuple, NoReturn

from cli.common import exits
from cli.common.files import file_bytes_max, file_value
from cli.triggers.ics_events import PROPERTIES, ClosedPeriod, IcsEvent, InvalidIcsEvent, read_event, wall_time
from cli.ui.text import abbreviate_list
from node.language.loading.source import HAS_ZERO_BYTES, SAVE_AS_UTF8
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.time_zones import zone_of

# The limit before deduplication. It is far more than a calendar can hold, and still takes only seconds.
closures_max: Final = 100_000

_FOLD: Final = re.compile(rb"(?:\r{0,2}\n|\r)[ \t]")  # Some Windows programs double the CR.
_PROPERTY_LINE: Final = re.compile(r'([^:;]*)(?:;(?:"[^"]*"|[^":])*)?:(.*)')
"""Matches a property's name and value. Its parameters may contain quoted colons."""
_URL: Final = re.compile(r"(?:https?|webcal)://(.+)", re.IGNORECASE)
_OTHER_FILE_TYPES: Final = (
    (b"<", "is a web page, perhaps a login page: download the calendar again"),
    (b"PK\3\4", "is a ZIP archive: unpack it, and give the .ics files in it"),
    (b"\x1f\x8b", "is compressed: unpack it with gunzip"),
)


class IcsClosures(NamedTuple):
    """The closed periods read from one file."""

    closures: list[ClosedPeriod]
    last: date | None  # The last day of the events that do not recur forever.
    is_endless: bool  # Whether any event recurs forever.
    notes: list[str]  # Messages for the user.


class _Calendar(NamedTuple):
    """A VCALENDAR."""

    properties: dict[str, str]
    events: list[list[str]]  # The lines of each event.


def read_closures(path: str, *, since: date, last: date, zone: tzinfo | None = None) -> IcsClosures:
    """Return a file's closed periods from the day `since` to the day `last`, converted to `zone` if given.

    Raises `exits.Stop` with the cause and a fix if the file cannot be used.
    """
    text = _read_text(path)
    notes: list[str] = []
    events = _events(path, _calendars(path, text), zone)
    common_zone = _common_zone(path, events)
    if common_zone is not None:
        more = (
            "; --zone Europe/Berlin converts them to Berlin time"
            if zone is None and str(common_zone) == "UTC"
            else ""
        )
        notes.append(
            f"{path}: times are in {common_zone}, but each schedule reads them in its own time zone{more}"
        )
    replaced: dict[str, list[date]] = defaultdict(list)
    for event in events:
        if event.replaces is not None:
            replaced[event.uid].append(event.replaces)
    begin, end = wall_time(since, None), wall_time(last, None) + timedelta(days=1)
    found: list[ClosedPeriod] = []
    closing = [event for event in events if not event.ignored_reason]
    dated = [event.first.start.date() for event in events if not event.is_endless]
    for event in closing:
        others = () if event.replaces is not None else replaced[event.uid]
        for closure in event.closures(others, since=since, last=last):
            converted = _convert_zone(closure, event.zone, common_zone)
            if converted.start < end and converted.end > begin:
                found.append(
                    ClosedPeriod(max(converted.start, begin), min(converted.end, end), converted.why)
                )
            if not event.is_endless:
                dated.append(converted.start.date())
        if len(found) > closures_max:
            _refuse(path, f"has more than {closures_max:,} closed periods")
    notes += (
        _unknown_zone_notes(path, closing, zone)
        + _ignored_event_notes(path, events)
        + _regional_holiday_notes(path, closing)
    )
    return IcsClosures(found, max(dated, default=None), any(event.is_endless for event in closing), notes)


def _events(path: str, calendars: Iterable[_Calendar], target_zone: tzinfo | None) -> list[IcsEvent]:
    try:
        import icalendar
    except ImportError:
        text = (
            f"{path}: .ics files need the icalendar package: "
            "thaiyyal-node self python -m pip install 'thaiyyal-node[calendars]'"
        )
        raise exits.Stop(text, exits.USAGE) from None
    events: list[IcsEvent] = []
    wrong: list[str] = []
    for properties, blocks in calendars:
        home = target_zone or _named_zone(properties.get("X-WR-TIMEZONE", ""))
        for lines in blocks:
            with warnings.catch_warnings(action="ignore"):  # Warnings about zone names.
                raw = icalendar.Event.from_ical("\n".join(("BEGIN:VEVENT", *lines, "END:VEVENT")))
            try:
                events.append(read_event(raw, home))
            except InvalidIcsEvent as error:
                wrong.append(f"{_describe_event(lines)}: {error}")
    if wrong:
        more = f"; {len(wrong) - 3} more cannot be read" if len(wrong) > 3 else ""
        _refuse(path, f"{'; '.join(wrong[:3])}{more}. Fix or delete these events")
    return events


def _named_zone(name: str) -> tzinfo | None:
    """Return a calendar's zone. UTC counts as none, because programs write it when they do not know the zone."""
    try:
        return zone_of(name) if name not in ("", "UTC", "Etc/UTC", "GMT") else None
    except ExpressionError:
        return None


def _common_zone(path: str, events: Iterable[IcsEvent]) -> tzinfo | None:
    """Return the zone in which to express all of the file's times, or None if they are all floating."""
    timed = [
        event
        for event in events
        if not event.ignored_reason and not event.first.is_whole and event.zone is not None
    ]
    if not timed:
        return None
    named = [event.calendar_zone for event in timed if str(event.calendar_zone) != "UTC"]
    common_zone = named[0] if named else timed[0].calendar_zone
    for event in timed:
        own, common = (
            _convert_zone(event.first, event.zone, each) for each in (event.calendar_zone, common_zone)
        )
        if str(event.calendar_zone) != "UTC" and own != common:
            _refuse(
                path,
                f"has times in both {common_zone} and {event.calendar_zone}; "
                f"choose the time zone to convert them to: --zone {common_zone}",
            )
    return common_zone


def _convert_zone(closure: ClosedPeriod, zone: tzinfo | None, common_zone: tzinfo | None) -> ClosedPeriod:
    if closure.is_whole or zone is None or common_zone is None:
        return closure
    start, end = (wall_time(each.replace(tzinfo=zone), common_zone) for each in closure[:2])
    return ClosedPeriod(start, end, closure.why)


def _unknown_zone_notes(path: str, events: Iterable[IcsEvent], target_zone: tzinfo | None) -> list[str]:
    """Return notes about times in an unknown zone. End the command if they were to be converted."""
    names = [event.first.why for event in events if event.has_unknown_zone]
    if not names:
        return []
    what = f"times in a zone that only this file defines: {abbreviate_list(names)}"
    if target_zone is not None:
        _refuse(path, f"--zone cannot convert {what}; omit --zone")
    return [f"{path}: did not convert {what}"]


def _ignored_event_notes(path: str, events: Iterable[IcsEvent]) -> list[str]:
    """Return notes about ignored events that the user might expect to be closed."""
    names: dict[str, list[str]] = defaultdict(list)
    for event in events:
        if event.ignored_reason and event.ignored_reason != "cancelled":
            names[event.ignored_reason].append(event.first.why)
    return [
        f"{path}: these events are ignored because they {why}: {abbreviate_list(each)}"
        for why, each in names.items()
    ]


def _regional_holiday_notes(path: str, events: Iterable[IcsEvent]) -> list[str]:
    """Return a note if a Google holiday calendar has regional holidays, such as `Public holiday in Bavaria`."""
    kinds = {event.description for event in events if event.uid.endswith("@google.com") and event.description}
    parts = [
        event.first.why for event in events if any(event.description.startswith(f"{kind} ") for kind in kinds)
    ]
    if not parts:
        return []
    return [
        f"{path}: regional holidays are also included: "
        f"{abbreviate_list(parts)}; use --country for the holidays of one region"
    ]


def _read_text(path: str) -> str:
    """Return the file's text with folded lines joined and LF line endings."""
    url = _URL.fullmatch(path)
    if url is not None:
        text = f"{path} is a URL: download it first with curl -fLo closing-days.ics https://{url[1]}"
        raise exits.Stop(text, exits.USAGE)
    content = bytes(file_value(path))
    if len(content) > file_bytes_max:
        _refuse(path, f"is larger than {file_bytes_max} bytes")
    for beginning, what in _OTHER_FILE_TYPES:
        if content.lstrip().removeprefix(b"\xef\xbb\xbf").startswith(beginning):
            _refuse(path, what)
    try:
        text = _FOLD.sub(b"", content).decode("utf-8-sig")  # A fold may split a multibyte character.
    except UnicodeDecodeError as error:
        _refuse(path, f"is not UTF-8 text (byte 0x{error.object[error.start]:02x}): {SAVE_AS_UTF8}")
    if "\0" in text:
        _refuse(path, f"cannot be read, because {HAS_ZERO_BYTES}")
    return re.sub(r"\r{0,2}\n|\r", "\n", text)


def _calendars(path: str, text: str) -> list[_Calendar]:
    """Split a file into calendars, rejecting a truncated file. Components inside events, such as alarms,
    are skipped.
    """
    calendars: list[_Calendar] = []
    inside: list[str] = []
    for line in text.split("\n"):
        name, _, value = line.rstrip().partition(":")
        name, kind = name.strip().upper(), value.strip().upper()
        if name == "BEGIN":
            inside.append(kind)
            if kind == "VCALENDAR" or not calendars:
                calendars.append(_Calendar({}, []))
            if kind == "VEVENT":
                calendars[-1].events.append([])
        elif not inside:
            if name:
                _refuse(path, f"is not a calendar: it has {line[:40]!r} where BEGIN:VCALENDAR is expected")
        elif name == "END":
            opened = inside.pop()
            if opened != kind:
                _refuse(path, f"has END:{kind} inside an unfinished {opened}: download the calendar again")
        elif inside[-1] == "VEVENT":
            if name.partition(";")[0] in PROPERTIES:
                calendars[-1].events[-1].append(line.rstrip())
        elif inside[-1] == "VCALENDAR":
            calendars[-1].properties[name.partition(";")[0]] = value.strip()
    if inside:
        _refuse(path, f"is truncated: END:{inside[-1]} is missing. Download the calendar again")
    if not any(calendar.events for calendar in calendars):
        _refuse(path, "has no events" if calendars else "is empty")
    return calendars


def _describe_event(lines: Iterable[str]) -> str:
    """Identify an unreadable event by its summary and start, for an error message."""
    parts = (_PROPERTY_LINE.match(line) for line in reversed([*lines]))
    found = {part[1].upper(): part[2] for part in parts if part is not None}
    return f"event {found.get('SUMMARY', '')[:60]!r} ({found.get('DTSTART', 'without a date')[:20]})"


def _refuse(path: str, what: str) -> NoReturn:
    raise exits.Stop(f"{path}: {what}", exits.NOT_OK)
