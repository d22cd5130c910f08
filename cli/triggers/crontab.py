"""Converts crontab lines to schedules for `schedules import`, and explains each line that it skips.

A line is converted only if the schedule would start the same workflow with the same inputs at the same times. Local
files that a line refers to are not read, because cron reads them again for every run.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import count
from pathlib import PurePath
from typing import Any, Final, NamedTuple

import click

from cli.command_registry import load_command
from cli.common import exits
from cli.common.files import json_or_text, parse_argument
from cli.common.options import InputPairs
from cli.triggers.shell_dates import ShellDate, read_date, zone_name
from cli.triggers.shell_words import UnsupportedShellSyntax, hide_placeholders, read_command
from node.features.triggers.recurrence.cron import MACROS, parse_cron
from node.features.triggers.recurrence.cron_fields import MONTHS, WEEKDAYS
from node.features.triggers.recurrence.errors import WhenInvalid
from thaiyyal.api.workflows.names import LABEL_PATTERN

PROGRAM: Final = "thaiyyal-node"

_VARIABLE: Final = re.compile(r"\s*([A-Za-z_]\w*)\s*=\s*(.*?)\s*", re.ASCII)
_ENTRY: Final = re.compile(r"\s*(@\w+|(?:\S+\s+){4}\S+)\s+(.*?)\s*")
_NAMES: Final = "|".join(f"{name}|{name[:3]}" for name in (*MONTHS, *WEEKDAYS))
_TIME_FIELD: Final = re.compile(rf"(?:[\d*,/~?#LW-]|{_NAMES})+", re.IGNORECASE)
_USER: Final = re.compile(r"([a-z_][a-z0-9_.-]*)\s+(?=\S)")
# Commands at the start of a line that do not affect the schedule.
_HARMLESS_PREFIX: Final = re.compile(r"(?:cd|\.|source)\s+[^\s;&|]+\s*(?:&&|;)\s*")
_HARMLESS_WRAPPERS: Final = frozenset({"chronic", "env", "exec", "ionice", "nice", "nohup", "time"})
_WRAPPER_ALTERNATIVES: Final = {
    "flock": "a schedule already runs one at a time",
    "timeout": "`finish_within` reports a run that takes too long",
}
# Commands that could be mistaken for a user name in a crontab that has no user column.
_COMMANDS: Final = (
    _HARMLESS_WRAPPERS
    | _WRAPPER_ALTERNATIVES.keys()
    | {PROGRAM, "bash", "cd", "python3", "sh", "sleep", "source", "sudo", "test"}
)
_UNSUPPORTED_OPTIONS: Final = {
    "local": ("runs a workflow without a node (--local)", "register it, and write `run --id ID`"),
    "file": (
        "runs the file {0}",
        "`thaiyyal-node workflows register {0} --id ID`, and write `run --id ID` here",
    ),
    "files": ("uploads the local file {0}", "let the workflow fetch it"),
}
"""Options of `run` that schedules do not support, each with the reason and a fix."""


class CrontabSchedule(NamedTuple):
    """A schedule converted from a crontab line."""

    name: str
    # For PUT /v1/schedules/{name}. The inputs are `InputPairs`, which `apply_declared_types` converts.
    body: dict[str, Any]
    line: int
    duplicate_lines: list[int]


class SkippedCrontabLine(NamedTuple):
    """A crontab line that was not converted."""

    line: int
    why: str
    what_to_do: str
    is_run: bool  # Whether the line runs a workflow.


class Crontab(NamedTuple):
    """The result of converting a crontab."""

    schedules: list[CrontabSchedule]
    skipped: list[SkippedCrontabLine]
    notes: list[str]  # Messages for the user.


class _SkipLine(Exception):
    def __init__(self, why: str, what_to_do: str) -> None:
        super().__init__(why)
        self.why, self.what_to_do = (hide_placeholders(text) for text in (why, what_to_do))


class _Entry(NamedTuple):
    line: int
    when: str
    command: str
    variables: Mapping[str, str]  # Set by earlier lines.


def read_crontab(path: str, *, zone: str) -> Crontab:
    """Convert the crontab at `path`, or on standard input for `-`.

    `zone` is the time zone in which cron runs, unless the file sets one. Raises `exits.Stop` if the file is not a
    crontab.
    """
    entries, skipped = _entries(path, _read_text(path))
    if not entries and not skipped:
        raise exits.Stop(f"{path}: contains no cron jobs", exits.NOT_OK)
    found: dict[str, CrontabSchedule] = {}
    notes: list[str] = []
    for entry in entries:
        try:
            body = _body(entry, zone)
        except _SkipLine as reason:
            skipped.append(
                SkippedCrontabLine(entry.line, reason.why, reason.what_to_do, _runs_workflow(entry.command))
            )
            continue
        name = _name(body, found)
        if name in found:
            found[name].duplicate_lines.append(entry.line)
            notes.append(f"line {entry.line} duplicates line {found[name].line}")
        else:
            found[name] = CrontabSchedule(name, body, entry.line, [])
    if found:
        lines = {schedule.line for schedule in found.values()}
        notes += _differences(entry for entry in entries if entry.line in lines)
    return Crontab([*found.values()], sorted(skipped), notes)


def machine_zone(localtime: str = "/etc/localtime") -> str | None:
    """Return the time zone in which cron runs on this machine, or None if it is unknown."""
    if not os.path.exists(localtime):
        return "UTC"
    _, found, name = os.path.realpath(localtime).partition("zoneinfo/")
    try:
        return zone_name(name) if found else None
    except WhenInvalid:
        return None


def _read_text(path: str) -> str:
    text = parse_argument(f"@{path}").text.replace("\u00a0", " ")  # Common in text copied from the web.
    timer = re.search(r"^\[(?:Unit|Timer|Service|Install)\]", text, re.MULTILINE)
    if timer is not None:
        times = " and ".join(re.findall(r"^OnCalendar=.*", text, re.MULTILINE))
        raise exits.Stop(
            f"{path}: systemd units are not supported. Write its schedule{f' ({times})' if times else ''} as cron "
            "fields, `0 2 * * *` for 02:00 every day, in a file for `thaiyyal-node schedules set`",
            exits.NOT_OK,
        )
    return text


def _entries(path: str, text: str) -> tuple[list[_Entry], list[SkippedCrontabLine]]:
    variables: dict[str, str] = {}
    entries: list[_Entry] = []
    skipped: list[SkippedCrontabLine] = []
    for number, line in enumerate(text.split("\n"), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        if variable := _VARIABLE.fullmatch(line):
            value = variable[2]
            is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
            variables = {**variables, variable[1]: value[1:-1] if is_quoted else value}
        elif (entry := _ENTRY.fullmatch(line)) and _is_entry(entry[1], entry[2]):
            entries.append(_Entry(number, entry[1], entry[2], variables))
        else:
            advice = "write five time fields and a command, or start a comment with #"
            skipped.append(SkippedCrontabLine(number, "is not a crontab line", advice, _runs_workflow(line)))
    if _has_users(path, [entry.command for entry in entries]):
        entries = [entry._replace(command=_USER.sub("", entry.command, count=1)) for entry in entries]
    return entries, skipped


def _is_entry(when: str, command: str) -> bool:
    """Return whether a line starts with a time. A mistyped time counts if the line runs a workflow."""
    if when.startswith("@"):
        return _runs_workflow(command) or when.lower() in (*MACROS, "@reboot")
    are_times = [_TIME_FIELD.fullmatch(field) is not None for field in when.split()]
    return all(are_times) or (are_times[0] and _runs_workflow(command))


def _has_users(path: str, commands: Iterable[str]) -> bool:
    """Return whether each command is preceded by a user name, as in the crontabs in /etc."""
    if path == "/etc/crontab" or path.startswith("/etc/cron.d/"):
        return True
    first = [_USER.match(command) for command in commands]
    return all(found is not None and found[1] not in _COMMANDS for found in first)


def _name(body: Mapping[str, Any], found: Mapping[str, CrontabSchedule]) -> str:
    """Name the schedule after its workflow, adding a number if a different schedule has that name."""
    plain = re.sub(r"[^A-Za-z0-9._~-]+", "-", body["workflow"])[:90]
    names = (plain if number == 1 else f"{plain}-{number}" for number in count(1))
    return next(name for name in names if name not in found or found[name].body == body)


def _differences(entries: Iterable[_Entry]) -> list[str]:
    """Return notes on how the schedules will behave differently from cron."""
    notes = [
        "a run is skipped if the previous one is still running; set `concurrency` in the schedule to change that",
    ]
    names = {name for entry in entries for name, value in entry.variables.items() if value}
    if "MAILTO" in names:
        notes.append(
            "MAILTO is not imported; set `tell` in the schedule to name a workflow to start when a run fails"
        )
    if "CRON_TZ" in names:
        notes.append(
            "CRON_TZ is applied; some versions of cron ignore it, so check that these are the times you expect"
        )
    if names & {"THAIYYAL_TENANT", "THAIYYAL_API_TOKEN"}:
        notes.append(
            "the schedules belong to the importing tenant; any tenant or token in the file is ignored"
        )
    return notes


def _runs_workflow(command: str) -> bool:
    """Return whether the command runs a workflow."""
    return re.search(rf"{PROGRAM}[\"']?\s+run\b", command) is not None


def _body(entry: _Entry, zone: str) -> dict[str, Any]:
    """Return the body for PUT /v1/schedules/{name}. Raises `_SkipLine` if the entry cannot be converted."""
    if not _runs_workflow(entry.command):
        raise _SkipLine("starts no workflow", "it stays in cron")
    if re.search(r"(?<!\\)%", entry.command) is not None:
        raise _SkipLine("has an unescaped %, where cron ends the command", "write \\%")
    try:
        fields = parse_cron(entry.when).text.split()
        due_zone = zone_name(entry.variables.get("CRON_TZ") or zone)
    except WhenInvalid as error:
        raise _SkipLine(f"has an invalid schedule: {error}", "correct it") from None
    try:
        return _RunCommand(entry, fields, zone, due_zone).body()
    except UnsupportedShellSyntax as error:
        raise _SkipLine(
            f"the command {error}", f"write it as `{PROGRAM} run --id …` alone, or keep it in cron"
        ) from None


class _RunCommand:
    """A parsed `thaiyyal-node run …` command, with the cron fields that schedule it."""

    def __init__(self, entry: _Entry, fields: Sequence[str], machine_zone: str, zone: str) -> None:
        """Parse the entry's command. Raises `_SkipLine` or `UnsupportedShellSyntax`."""
        command = entry.command.replace("\\%", "%")
        while before := _HARMLESS_PREFIX.match(command):
            command = command[before.end() :]
        words, self._substitutions = read_command(command, entry.variables)
        names = [PurePath(word).name for word in words]
        # The program may be inside a word, as with `bash -c`.
        index = names.index(PROGRAM) if PROGRAM in names else len(words)
        given = [_VARIABLE.fullmatch(word) for word in words[:index]]
        for name, variable in zip(names, given, strict=False):
            if variable is None and name not in _HARMLESS_WRAPPERS and re.match(r"-|\d+$", name) is None:
                instead = _WRAPPER_ALTERNATIVES.get(name, "if that changes nothing about the workflow")
                raise _SkipLine(f"runs through `{name}`", f"write `{PROGRAM} run --id …` alone: {instead}")
        self._options = _options(words[index + 2 :])
        self._variables = {**entry.variables, **{variable[1]: variable[2] for variable in given if variable}}
        self._command_zone = self._variables.get("TZ") or machine_zone
        self._fields = fields
        self._zone = zone

    def body(self) -> dict[str, Any]:
        """Return the schedule's definition. Raises `_SkipLine` or `UnsupportedShellSyntax`."""
        options = self._options
        for name, (why, what_to_do) in _UNSUPPORTED_OPTIONS.items():
            if name in options:
                given = options[name][0] if isinstance(options[name], list) else options[name]
                raise _SkipLine(why.format(given), what_to_do.format(given))
        if "workflow_id" not in options:
            raise _SkipLine("names no workflow", "add --id ID")
        self._check_key(options.get("key"))
        body: dict[str, Any] = {
            "workflow": self._plain(options["workflow_id"]),
            "when": {"cron": " ".join(self._fields), "zone": self._zone},
        }
        for name in ("version", "priority"):
            if number := self._plain(options.get(name, "")):
                is_label = name == "version" and re.fullmatch(LABEL_PATTERN, number)
                if not (is_label or number.isdecimal()):
                    raise _SkipLine(f"has a --{name} that is not a number: {number}", "correct it")
                body[name] = number if is_label else int(number)
        if "pairs" in options:
            body["inputs"] = self._inputs(options["pairs"])
        if "tags" in options:
            tags = [self._plain(tag).partition("=") for tag in options["tags"]]
            body["tags"] = {name: value for name, _, value in tags}
        return body

    def _check_key(self, key: str | None) -> None:
        """Check that `--key` differs for every scheduled time, in which case the schedule does not need it."""
        if key is None:
            return
        parts: set[str] = set()
        for placeholder in self._substitutions.keys() & set(key):
            if re.search(r"%[sSTN]|uuid", self._substitutions[placeholder]):
                return
            parts |= self._date(placeholder).parts
        minute, hour, day, month, weekday = self._fields
        if not parts:
            raise _SkipLine(
                "uses the same key every time, so only its first run ever started",
                "remove --key",
            )
        if not minute.isdecimal():
            needed = "M"
        elif not hour.isdecimal():
            needed = "H"
        elif day.isdecimal() and weekday == "*":
            needed = "YyGmdjVUW" if month.isdecimal() else "mdjVUW"
        else:
            needed = "djVUW" if day == "*" and weekday.isalnum() else "djuw"
        if not parts & set(needed):
            raise _SkipLine(
                "uses one key for several times, so only the first of them starts a run",
                "write only that time",
            )

    def _inputs(self, texts: Iterable[str]) -> InputPairs:
        """Parse inputs as `run` does: valid JSON as JSON, and anything else as text."""
        pairs = InputPairs()
        for text in texts:
            name, equals, value = text.partition("=")
            if text.startswith("@") or re.match("@(?!@)", value):
                file = (text if text.startswith("@") else value)[1:]
                raise _SkipLine(
                    f"reads {file or 'a file'} at each run",
                    "write -i NAME=VALUE, or let the workflow fetch it",
                )
            if not equals or not name or name in pairs:
                raise _SkipLine(
                    f"has an input that `run` rejects: {text}", "write NAME=VALUE, once for each name"
                )
            pairs[name], as_text = self._value(value)
            if pairs[name] != as_text:
                pairs.texts[name] = as_text
        return pairs

    def _value(self, text: str) -> tuple[Any, str]:
        """Return an input's parsed value and its text form."""
        if text.startswith("@@"):
            return (self._with_date_templates(text[1:]),) * 2
        if text in self._substitutions and self._date(text).is_number:
            return f"{{{{ number({self._date(text).expression}) }}}}", self._with_date_templates(text)
        value = json_or_text(text)
        as_digits = re.sub("|".join(self._substitutions) or "(?!)", "1", text)
        if (
            text not in self._substitutions
            and isinstance(value, str)
            and not isinstance(json_or_text(as_digits), str)
        ):
            raise UnsupportedShellSyntax("builds numbers or JSON from dates")
        return self._with_date_templates(value), self._with_date_templates(text)

    def _with_date_templates(self, value: Any) -> Any:
        """Replace date substitutions with templates, and escape literal `{{`."""
        if isinstance(value, list):
            return [self._with_date_templates(each) for each in value]
        if isinstance(value, dict):
            return {name: self._with_date_templates(each) for name, each in value.items()}
        if not isinstance(value, str):
            return value
        text = value.replace("{{", '{{ "{{" }}')
        return "".join(
            f"{{{{ {self._date(char).expression} }}}}" if char in self._substitutions else char
            for char in text
        )

    def _date(self, placeholder: str) -> ShellDate:
        days = self._fields[2].split(",")
        day_max = max(map(int, days)) if self._fields[4] == "*" and all(map(str.isdecimal, days)) else 31
        command = self._substitutions[placeholder]
        return read_date(
            command, self._variables, command_zone=self._command_zone, zone=self._zone, day_max=day_max
        )

    def _plain(self, text: str) -> str:
        if self._substitutions.keys() & set(text):
            raise UnsupportedShellSyntax("uses a date where a schedule accepts only plain text")
        return text


def _options(words: list[str]) -> dict[str, Any]:
    """Return the raw options of `run` by parameter name. Raises `_SkipLine` if `run` would reject them."""
    command = load_command("run")
    assert command is not None
    try:
        options, rest, _ = command.make_parser(click.Context(command, info_name="run")).parse_args(words)
    except click.UsageError as error:
        raise _SkipLine(f"is a command that `run` rejects: {error.format_message()}", "correct it") from None
    if rest:
        raise _SkipLine(f"is a command that `run` rejects: unexpected argument {rest[0]!r}", "correct it")
    return {name: value for name, value in options.items() if isinstance(value, str | list | bool)}
