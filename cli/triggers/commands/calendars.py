"""Manage calendars of days on which schedules do not run.

Create one with `set NAME --open MON-FRI --country DE --ics FILE`. A schedule that names it, as in
`"calendar": "office"`, skips closed days or moves its runs to open ones.
"""

from __future__ import annotations

from datetime import date, datetime, time, timedelta
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.options import complete_file_path, json_option, node_option
from cli.triggers.arguments import calendar_argument, call_with_advice
from cli.triggers.calendar_builder import make_calendar
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import abbreviate_list, age_text
from node.features.triggers.recurrence.calendar import parse_calendar
from thaiyyal.api.triggers.schedules import Calendar

PARENT = "schedules"

command = CommandGroup()

_WEEK: Final = ("MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN")
# The number of closed periods that `set` prints. `show` prints all of them.
_shown_max: Final = 10


@command.command("set")
@calendar_argument
@click.option(
    "--open", "open_days", metavar="DAYS", help="Open weekdays: MON-FRI, or MON,WED.  [default: all]"
)
@click.option(
    "--country",
    "countries",
    metavar="CODE",
    multiple=True,
    help="Close on the public holidays of this country or region, such as DE or DE-BY.",
)
@click.option(
    "--ics",
    "files",
    metavar="FILE",
    multiple=True,
    shell_complete=complete_file_path,
    help="Close during the events in this iCalendar file, such as an Outlook or Google export.",
)
@click.option(
    "--closed",
    metavar="DAY",
    multiple=True,
    help="Close on this day or period: 2027-12-24, '2027-12-24 Christmas Eve', "
    "2027-12-24/2027-12-31, 2027-12-20T18:00/2027-12-27T06:00.",
)
@click.option("--last-day", "until", metavar="DAY", help="The last day for which closed days are known.")
@click.option(
    "--zone",
    metavar="NAME",
    help="Convert the times in --ics files to this time zone, such as Europe/Berlin.",
)
@click.option("--add", is_flag=True, help="Add these days to the existing calendar instead of replacing it.")
@change_request_options
@node_option
@json_option
def put_command(name: str, add: bool, addresses: list[str], as_json: bool, **given: Any) -> None:
    """Create or replace a calendar.

    The change applies immediately to the schedules that use it. Options that close days may be repeated.

    Holidays are unknown after the last day of a calendar. --add does not move that day unless you pass --last-day.

    \b
    Examples:
      thaiyyal-node schedules calendars set office --open MON-FRI --country DE
      thaiyyal-node schedules calendars set office --add --closed 2027-12-24
    """
    today = _today()
    found = call_with_advice(addresses, lambda client: client.calendars.get(name)) if add else None
    known, revision = (found.definition, found.revision) if found is not None else ({}, None)
    made = make_calendar(today=today, known=known or None, **given)
    closed = [each for each in known.get("closed", ()) if each not in made.body["closed"]]
    definition = {**known, **made.body, "closed": closed + made.body["closed"]}
    calendar = call_with_advice(
        addresses, lambda client: client.calendars.put(name, definition, if_revision=revision)
    )
    for text in made.notes:
        note(text)
    if as_json:
        print_json(calendar.raw)
        return
    rows = _closed_rows(calendar, today)
    note(f"{_sentence(calendar)}; next:" if rows else _sentence(calendar))
    if rows:
        print_table(("CLOSED", "REASON"), rows[:_shown_max])
    if len(rows) > _shown_max:
        note(f"and {len(rows) - _shown_max} more: thaiyyal-node schedules calendars show {name}")
    if calendar.schedules:
        note(f"used by these schedules: {abbreviate_list(calendar.schedules)}")
    else:
        note(f'to use it in a schedule, add "calendar": "{name}"')


def _today() -> date:
    """Return today's date in this machine's time zone."""
    return datetime.now().astimezone().date()


def _sentence(calendar: Calendar) -> str:
    until = calendar.definition.get("until")
    known = f", closed days are known until {until}" if until else ""
    return f"{calendar.name} is open {_open_text(calendar)}{known}"


def _open_text(calendar: Calendar) -> str:
    """Format the open weekdays, such as `MON-FRI`."""
    weekdays = sorted(parse_calendar({"open": calendar.definition.get("open")}).weekdays)
    if len(weekdays) == len(_WEEK):
        return "all week"
    if len(weekdays) > 2 and weekdays[-1] - weekdays[0] == len(weekdays) - 1:
        return f"{_WEEK[weekdays[0]]}-{_WEEK[weekdays[-1]]}"
    return ",".join(_WEEK[weekday] for weekday in weekdays)


def _closed_rows(calendar: Calendar, since: date) -> list[tuple[str, str]]:
    """Return the closed periods that end on or after `since`, in order, merging adjacent ones with the same reason."""
    # Parse each entry separately, because `parse_calendar` drops periods that lie within another.
    closed = sorted(
        (*parse_calendar({"closed": [entry]}).closed[0][:2], entry.get("why", ""))
        for entry in calendar.definition.get("closed", ())
    )
    spans: list[tuple[datetime, datetime, str]] = []
    for start, end, why in closed:
        if spans and (spans[-1][1], spans[-1][2]) == (start, why):
            start = spans.pop()[0]
        spans.append((start, end, why))
    return [
        (_span_text(start, end), why) for start, end, why in spans if end > datetime.combine(since, time())
    ]


def _span_text(start: datetime, end: datetime) -> str:
    if f"{start:%T}{end:%T}" != "00:00:00" * 2:
        return f"{start:%a %F %H:%M} to {end:%a %F %H:%M}"
    last = end - timedelta(days=1)
    return f"{start:%a %F}" if start == last else f"{start:%a %F} to {last:%a %F}"


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List calendars and the schedules that use them.

    \b
    Example:
      thaiyyal-node schedules calendars list
    """
    found = call_with_advice(addresses, lambda client: client.calendars.list())
    if as_json:
        print_json([each.raw for each in found])
        return
    if not found:
        note(
            "no calendars yet; create one with: thaiyyal-node schedules calendars set NAME --open MON-FRI --country DE"
        )
        return
    print_table(
        ("CALENDAR", "OPEN", "CLOSED", "UNTIL", "CHANGED", "SCHEDULES"),
        [
            (
                each.name,
                _open_text(each),
                len(each.definition.get("closed", ())),
                each.definition.get("until", ""),
                age_text(each.changed_at),
                abbreviate_list(each.schedules),
            )
            for each in found
        ],
        drops=("CHANGED",),
    )


@command.command("show")
@calendar_argument
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show a calendar's upcoming closed days, or all of them with --json.

    \b
    Example:
      thaiyyal-node schedules calendars show office
    """
    calendar = call_with_advice(addresses, lambda client: client.calendars.get(name))
    if as_json:
        print_json(calendar.raw)
        return
    note(_sentence(calendar))
    if calendar.schedules:
        note(f"used by these schedules: {abbreviate_list(calendar.schedules)}")
    rows = _closed_rows(calendar, _today())
    if rows:
        print_table(("CLOSED", "REASON"), rows)


@command.command("delete")
@calendar_argument
@change_request_options
@node_option
@json_option
def delete_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Delete a calendar that no schedule uses.

    \b
    Example:
      thaiyyal-node schedules calendars delete office
    """
    call_with_advice(addresses, lambda client: client.calendars.delete(name))
    report_result("deleted", {"deleted": name}, as_json=as_json)
