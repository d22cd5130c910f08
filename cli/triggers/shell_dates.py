"""Translates shell commands such as `date +%F` into expressions over a schedule's scheduled time."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import PurePath
from typing import Final, NamedTuple

from cli.triggers.shell_words import UnsupportedShellSyntax, read_command
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.zones import read_zone

_FORMAT_SHORTHANDS: Final = {"F": "%Y-%m-%d", "D": "%m/%d/%y", "R": "%H:%M"}
# Directives that give the same output in every program and locale. Seconds do not, because cron starts late.
_PORTABLE_DIRECTIVES: Final = frozenset("YyGmdjHMVUWuw")
_NAMED_DAYS: Final = {"now": 0, "today": 0, "yesterday": -1, "tomorrow": 1}
_GNU_OFFSET: Final = re.compile(
    r"(last|next|[+-]?\s*\d+)\s*(minute|hour|day|week|month|year)s?(\s+ago)?", re.IGNORECASE
)
_BSD_OFFSET: Final = re.compile(r"([+-]\d+)([MHdwmy])")
_UNITS: Final = {"M": "minute", "H": "hour", "d": "day", "w": "week", "m": "month", "y": "year"}


class ShellDate(NamedTuple):
    """The expression that is equivalent to a `date` command."""

    expression: str
    parts: frozenset[str]  # The strftime directives that it uses.
    is_number: bool  # The output is always a number with no leading zero.


def read_date(
    command: str, variables: Mapping[str, str], *, command_zone: str, zone: str, day_max: int
) -> ShellDate:
    """Translate a `date` command. Raises `UnsupportedShellSyntax` if no expression would give exactly the same output.

    `command_zone` is the machine's time zone, which the command may override. `zone` is the schedule's time zone, and
    `day_max` is the latest day of the month on which it runs.
    """
    words = read_command(command, variables).words
    while words and words[0].startswith("TZ="):
        command_zone = words.pop(0).removeprefix("TZ=")
    if not words or PurePath(words[0]).name != "date":
        raise UnsupportedShellSyntax(f"runs `{command[:60]}` in a substitution")
    pattern, amount, unit = "", 0, "day"
    rest = iter(words[1:])
    for word in rest:
        name, _, value = word.partition("=")
        if word.startswith("+"):
            pattern = word[1:]
        elif word in ("-u", "--utc", "--universal"):
            command_zone = "UTC"
        elif word in ("-I", "-Idate", "--iso-8601", "--iso-8601=date"):
            pattern = "%F"
        elif name in ("-d", "--date"):
            amount, unit = _parse_offset(value or next(rest, ""), day_max)
        elif word.startswith("-v") and (found := _BSD_OFFSET.fullmatch(word[2:] or next(rest, ""))):
            amount, unit = int(found[1]), _UNITS[found[2]]
        else:
            raise UnsupportedShellSyntax(f"uses `{command[:60]}`, in which {word!r} is not supported")
    if not pattern:
        raise UnsupportedShellSyntax(
            "uses the machine's default date format: give a format, such as `date +%F`"
        )
    try:
        return _date(pattern, amount, unit, zone_name(command_zone), zone)
    except WhenInvalid as error:
        raise UnsupportedShellSyntax(f"uses a date in an unsupported time zone: {error}") from None


def zone_name(name: str) -> str:
    """Return the canonical zone name for a `TZ` value. Raises `WhenInvalid` if it is unknown."""
    key = read_zone(name.removeprefix(":")).key
    return "UTC" if key.removeprefix("Etc/") in ("UTC", "UCT", "Universal", "Zulu") else key


def _parse_offset(text: str, day_max: int) -> tuple[int, str]:
    if text.lower() in _NAMED_DAYS:
        return _NAMED_DAYS[text.lower()], "day"
    found = _GNU_OFFSET.fullmatch(text.strip())
    if found is None:
        raise UnsupportedShellSyntax(f"uses the date {text!r}, which is not supported")
    amount = {"last": -1, "next": 1}.get(found[1].lower()) or int(found[1].replace(" ", ""))
    unit = found[2].lower()
    if unit in ("month", "year") and day_max > 28:
        raise UnsupportedShellSyntax(
            f"uses the date {text!r}, for which `date` turns 31 February into 3 March"
        )
    return -amount if found[3] else amount, unit


def _date(pattern: str, amount: int, unit: str, command_zone: str, zone: str) -> ShellDate:
    expanded = re.sub(r"%([FDR])", lambda found: _FORMAT_SHORTHANDS[found[1]], pattern)
    parts = re.findall(r"%(.?)", expanded)
    unknown = next((part for part in parts if part not in _PORTABLE_DIRECTIVES and part != "%"), None)
    if unknown is not None:
        raise UnsupportedShellSyntax(f"formats a date with %{unknown}, which has no exact equivalent")
    moment = "schedule.time"
    if amount:
        moment = f"dateAdd(schedule.time, {amount}, {_quoted(unit)}, {_quoted(command_zone)})"
    zone_argument = f", {_quoted(command_zone)}" if command_zone != zone and not amount else ""
    digits = re.sub(r"%[YyGmdjHMVUWuw]", "", expanded)
    return ShellDate(
        f"formatDate({moment}, {_quoted(expanded)}{zone_argument})",
        frozenset(parts),
        is_number=(digits == "" or digits.isdecimal()) and expanded.startswith(("%Y", "%G")),
    )


def _quoted(text: str) -> str:
    """Return an expression string literal, using single quotes where possible to avoid escapes in JSON."""
    return json.dumps(text) if "'" in text or "\\" in text or not text.isprintable() else f"'{text}'"
