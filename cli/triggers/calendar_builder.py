"""Builds the calendar for `schedules calendars set` from weekdays, public holidays, .ics files and single dates.

Everything is expanded to dates on the client, so that all nodes agree and users can inspect the result. Public holidays
come from the `holidays` package. `thaiyyal-node[calendars]` installs it, along with the parser that ics_files.py needs.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import date, datetime, time, timedelta, tzinfo
from difflib import get_close_matches
from typing import Any, Final, NamedTuple

import click

from cli.common import exits
from cli.triggers.ics_events import ClosedPeriod, to_minutes
from cli.triggers.ics_files import read_closures
from cli.ui.text import abbreviate_list
from node.features.triggers.recurrence.calendar import CLOSED_MAX, WHY_CHARS_MAX
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.time_zones import zone_of

_DAY: Final = timedelta(days=1)
_WEEKDAYS: Final = ("MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY", "SUNDAY")
_DASHES: Final = {ord(each): "-" for each in "‐‑‒–—−"}
_DATE: Final = re.compile(r"(\d{4}-\d\d-\d\d)(?:(?:T|\s+)(?=\d\d?:\d))?", re.IGNORECASE)
_TIME: Final = re.compile(r"(\d\d?):(\d\d)(?::00)?(?![\d:])(Z|\+\d\d:?\d\d)?", re.IGNORECASE)
_RANGE_SEPARATOR: Final = re.compile(
    r"\s*(?:/|\.\.+|-+|to\b|until\b)\s*(?=\d{4}-\d\d-\d\d|\d\d?:\d\d)", re.IGNORECASE
)


class CalendarDraft(NamedTuple):
    """A calendar that is ready to send."""

    body: dict[str, Any]  # The body of PUT /v1/calendars/{name}.
    notes: list[str]  # Messages about assumptions and possible omissions.


class _Coverage(NamedTuple):
    until: date
    why: str


class _Source(NamedTuple):
    """The closures from one country or file."""

    closures: list[ClosedPeriod]
    coverage: _Coverage | None  # How far the list is complete. None means beyond the requested range.
    notes: list[str]


def make_calendar(
    *,
    today: date,
    open_days: str | None = None,
    countries: Sequence[str] = (),
    files: Sequence[str] = (),
    closed: Sequence[str] = (),
    until: str | None = None,
    known: Mapping[str, Any] | None = None,
    zone: str | None = None,
) -> CalendarDraft:
    """Build a calendar from the options --open, --country, --ics, --closed, --last-day and --zone.

    Times in files are converted to `zone`. `known` is the existing calendar that is being extended; it keeps its end
    date unless `until` is given. Raises `click.ClickException` with the offending option or file and a fix.
    """
    is_given = bool(open_days or countries or files or closed)
    if not is_given and (known is None or until is None):
        options = "--open MON-FRI, --country DE, --ics FILE or --closed 2027-12-24"
        raise click.UsageError(f"no closed days were given: use {options}")
    body: dict[str, Any] = {} if open_days is None else {"open": read_weekdays(open_days)}
    since, last = date(today.year - 1, 1, 1), _last_day(until, today)  # Backfills need the previous year.
    time_zone = None if zone is None else _parse_zone(zone)
    given = [read_closed(text) for text in closed]
    sources = [
        _holidays(each.strip(), since, last) for each in ",".join(countries).split(",") if each.strip()
    ]
    sources += [
        _read_ics_source(path, since, last, time_zone, today=None if until else today) for path in files
    ]
    closures = [*given, *(closure for source in sources for closure in source.closures)]
    notes = [note for source in sources for note in source.notes]
    if is_given and not closures and open_days is None:
        raise exits.Stop("\n".join(["the calendar would have no closed days", *notes]), exits.NOT_OK)
    body["closed"] = _entries(closures)
    if until is not None:
        body["until"] = last.isoformat()
    elif known is not None and "until" in known:
        if any(f"{each.start:%F}" > known["until"] for each in closures):
            notes.append(
                f"closed days are still known only until {known['until']}, but some of the new ones are later: "
                "use --last-day DATE to extend the calendar"
            )
    elif closures:
        ends = [source.coverage for source in sources if source.coverage is not None]
        if not sources:
            ends = [
                _Coverage(
                    _end_of_year(max(each.start.date() for each in given)), "the end of their last year"
                )
            ]
        end, why = min([*ends, _Coverage(last, "the end of the year after next")])
        body["until"] = end.isoformat()
        notes.append(f"closed days are known until {end}, {why}; use --last-day DATE to change that")
    return CalendarDraft(body, notes)


def read_weekdays(text: str) -> list[str]:
    """Parse `MON-FRI`, `Mon,Wed` or `SUN-THU` into days, ordered from Monday. Raises `click.BadParameter`."""
    found: set[int] = set()
    for part in re.sub(r"\s*-\s*", "-", text.translate(_DASHES)).replace(",", " ").split():
        first, _, last = part.partition("-")
        start, end = _weekday(first), _weekday(last or first)
        found.update((start + each) % 7 for each in range((end - start) % 7 + 1))
    if not found:
        raise click.BadParameter("no weekday was given; write MON-FRI or MON,WED", param_hint="--open")
    return [_WEEKDAYS[each][:3] for each in sorted(found)]


def _weekday(name: str) -> int:
    found = [number for number, day in enumerate(_WEEKDAYS) if len(name) > 1 and day.startswith(name.upper())]
    if not found:
        raise click.BadParameter(f"{name!r} is not a weekday; write MON-FRI or MON,WED", param_hint="--open")
    return found[0]


def read_closed(text: str) -> ClosedPeriod:
    """Parse the value of `--closed`. Raises `click.BadParameter` if it is invalid.

    Examples are `2027-12-24 Christmas Eve`, `2027-12-24/2027-12-31` (both days included), and
    `2027-12-20T18:00/2027-12-27T06:00 freeze`.
    """
    rest = text.translate(_DASHES).strip()
    day, clock, rest = _parse_leading_time(rest, text, None)
    to = _RANGE_SEPARATOR.match(rest)
    if to is None:
        last, end_clock = day, None
        if clock is not None:
            raise _invalid_closed_option(text, "the end is missing; write 2027-12-20T18:00/2027-12-27T06:00")
    else:
        last, end_clock, rest = _parse_leading_time(rest[to.end() :], text, day)
    if (clock is None) != (end_clock is None):
        raise _invalid_closed_option(text, "give a time for both the start and the end, or for neither")
    why = " ".join(rest.strip(" \t\r\n-:,;").split())
    if rest[:1] == "/" or re.match(r"\d{1,4}[-.:/]\d|\d+$", why):
        raise _invalid_closed_option(
            text, f"cannot parse {rest.strip()[:40]!r}; write 2027-12-24/2027-12-31 and then the reason"
        )
    start, end = (
        _midnight(day) + (clock or timedelta()),
        _midnight(last) + (_DAY if end_clock is None else end_clock),
    )
    if end <= start:
        raise _invalid_closed_option(text, "the period ends before it starts")
    if end - start > CLOSED_MAX * _DAY:
        raise _invalid_closed_option(text, f"the period is longer than {CLOSED_MAX:,} days")
    return to_minutes(start, end, why)


def _parse_leading_time(rest: str, text: str, day: date | None) -> tuple[date, timedelta | None, str]:
    """Return (date, time of day or None, remaining text). If `day` is given, the date may be omitted."""
    found = _DATE.match(rest)
    if found is not None:
        day, rest = _date(found[1], "--closed"), rest[found.end() :]
    if day is None:
        raise _invalid_closed_option(text, "write the date as 2027-12-24")
    clock = _TIME.match(rest)
    if clock is None:
        return day, None, rest
    if clock[3]:
        raise _invalid_closed_option(
            text, f"remove {clock[3]!r}: times are read in the time zone of each schedule"
        )
    since_midnight = timedelta(hours=int(clock[1]), minutes=int(clock[2]))
    if since_midnight > _DAY or int(clock[2]) > 59:
        raise _invalid_closed_option(text, f"{clock[0]} is not a valid time")
    return day, since_midnight, rest[clock.end() :]


def _midnight(day: date) -> datetime:
    return datetime.combine(day, time())


def _invalid_closed_option(text: str, what: str) -> click.BadParameter:
    return click.BadParameter(f"{text!r}: {what}", param_hint="--closed")


def _date(text: str, option: str) -> date:
    try:
        day = date.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(
            f"{text!r} is not a date; write it as 2027-12-31", param_hint=option
        ) from None
    if not 1900 <= day.year < 3000:
        raise click.BadParameter(f"{text} is out of range", param_hint=option)
    return day


def _parse_zone(zone: str) -> tzinfo:
    try:
        return zone_of(zone)
    except ExpressionError as error:
        raise click.BadParameter(str(error), param_hint="--zone") from None


def _last_day(until: str | None, today: date) -> date:
    if until is None:
        return date(today.year + 2, 12, 31)
    last = _date(until.strip(), "--last-day")
    if last < today:
        raise click.BadParameter(f"{until} is in the past", param_hint="--last-day")
    return last


def _end_of_year(last: date) -> date:
    """Return the end of the year that a list covers, allowing for a final entry on the next New Year's Day."""
    return max(last, date((last - timedelta(days=7)).year, 12, 31))


def _read_ics_source(
    path: str, since: date, last: date, time_zone: tzinfo | None, *, today: date | None
) -> _Source:
    """Read the closures of an .ics file. If `today` is given, reject a file that covers only the past."""
    found = read_closures(path, since=since, last=last, zone=time_zone)
    if found.last is None:
        return _Source(found.closures, None, found.notes)
    known = _Coverage(_end_of_year(found.last), f"the end of the last year in {path}")
    if today is not None and known.until < today:
        if not found.is_endless:
            text = f"{path}: its last event was on {found.last}: use a newer file, or omit this one"
            raise exits.Stop(text, exits.NOT_OK)
        return _Source(found.closures, None, found.notes)
    return _Source(found.closures, known, found.notes)


def _holidays(text: str, since: date, last: date) -> _Source:
    """Return the public holidays of a country (`DE`) or subdivision (`DE-BY`), given by code or name."""
    try:
        import holidays
    except ImportError:
        missing = (
            "--country needs the holidays package: "
            "thaiyyal-node self python -m pip install 'thaiyyal-node[calendars]'"
        )
        raise exits.Stop(missing, exits.USAGE) from None
    code, part = _country(text)
    country = holidays.country_holidays(code)
    language = "en_US" if "en_US" in country.supported_languages else None
    end = min(last, date(country.end_year, 12, 31))

    def of(part: str | None, years: Iterable[int]) -> dict[date, str]:
        return dict(holidays.country_holidays(code, subdiv=part, years=years, language=language))

    found = {day: name for day, name in of(part, range(since.year, end.year + 1)).items() if day <= end}
    notes = []
    others = [
        each for each in country.subdivisions if part is None and of(each, [end.year]).keys() - found.keys()
    ]
    if others:
        more = f"--country {code}-{others[0]} adds the holidays of one region ({', '.join(others)})"
        notes.append(f"{code}: only nationwide holidays are included; {more}")
    guessed = [f"{name} {day}" for day, name in sorted(found.items()) if "(estimated" in name]
    if guessed:
        notes.append(
            f"{code}: these dates are estimates, so set the calendar again when they are announced: "
            f"{abbreviate_list(guessed)}"
        )
    closures = [ClosedPeriod(_midnight(day), _midnight(day) + _DAY, name) for day, name in found.items()]
    known = _Coverage(end, f"the end of the known holidays of {code}") if end < last else None
    return _Source(closures, known, notes)


def _country(text: str) -> tuple[str, str | None]:
    """Return the country and subdivision codes that `holidays` uses. Raises `click.BadParameter`."""
    import holidays
    from holidays.registry import COUNTRIES

    codes = {_normalize(name): names[1] for names in COUNTRIES.values() for name in names}
    name, *rest = re.split(r"[\W_]", text, maxsplit=1)
    code, parts = codes.get(_normalize(name)), dict[str, str]()
    if code is not None and rest:
        country = holidays.country_holidays(code)
        parts = {_normalize(name): part for name, part in country.subdivisions_aliases.items()}
        parts |= {_normalize(part): part for part in country.subdivisions}
        if _normalize(*rest) in parts:  # BO-L is a subdivision, but BOL is the country.
            return code, parts[_normalize(*rest)]
    if _normalize(text) in codes:
        return codes[_normalize(text)], None
    if code is None:
        near = [codes[each] for each in get_close_matches(_normalize(text), codes, n=1)]
        hint = f"did you mean {near[0]}?" if near else "use its two-letter code, such as DE"
        raise click.BadParameter(f"unknown country {text!r}; {hint}", param_hint="--country")
    there_are = f"its regions are {', '.join(country.subdivisions)}" if parts else "it has no known regions"
    raise click.BadParameter(f"{code} has no region {rest[0]!r}; {there_are}", param_hint="--country")


def _normalize(name: str) -> str:
    return re.sub(r"[\W_]", "", name).casefold()


def _entries(closures: Iterable[ClosedPeriod]) -> list[dict[str, str]]:
    """Convert closures to API entries, listing each whole day once with all of its reasons.

    Raises `exits.Stop` if there are too many.
    """
    whole: defaultdict[date, dict[str, None]] = defaultdict(dict)
    parts: defaultdict[tuple[datetime, datetime], dict[str, None]] = defaultdict(dict)
    for closure in closures:
        if closure.is_whole:
            for number in range((closure.end - closure.start).days):
                whole[closure.start.date() + number * _DAY][closure.why] = None
        else:
            parts[closure.start, closure.end][closure.why] = None
    if len(whole) + len(parts) > CLOSED_MAX:
        raise exits.Stop(
            f"{len(whole) + len(parts):,} closed periods are too many: a calendar can have at most {CLOSED_MAX:,}. "
            "Use an earlier --last-day, or files that contain only closed days",
            exits.NOT_OK,
        )
    entries = [{"on": day.isoformat(), "why": _join_reasons(reasons)} for day, reasons in whole.items()]
    for times, reasons in parts.items():
        start, end = (moment.isoformat(timespec="minutes") for moment in times)
        entries.append({"from": start, "to": end, "why": _join_reasons(reasons)})
    entries.sort(key=lambda entry: entry.get("on") or entry["from"])
    return [{name: text for name, text in entry.items() if text} for entry in entries]


def _join_reasons(reasons: Iterable[str]) -> str:
    return "; ".join(filter(None, reasons))[:WHY_CHARS_MAX]
