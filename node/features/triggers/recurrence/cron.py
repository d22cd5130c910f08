"""Parses cron expressions as users paste them, and computes their local times, ignoring clock changes.

`cronsim` computes the times. It is given naive local times, because with a time zone it loses a run where clocks go
back by half an hour.
"""

from __future__ import annotations

import re
from datetime import datetime
from functools import lru_cache
from typing import Any, Final, NamedTuple

from cronsim import CronSim, CronSimError

from node.features.triggers.recurrence.clock_changes import EPOCH
from node.features.triggers.recurrence.cron_dialects import explain_unsupported_cron
from node.features.triggers.recurrence.cron_fields import FIELDS, normalize_fields
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.intervals import parse_interval
from node.features.triggers.recurrence.user_input import normalize_text

PATH: Final = "when.cron"
CHARS_MAX: Final = 500  # A list of all sixty minutes takes 170.

MACROS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


class CronExpression(NamedTuple):
    """A parsed cron expression."""

    text: str  # its five fields as typed
    fields: str  # The fields in the form that `cronsim` accepts.
    both: bool  # Whether a repeated local time is due at both occurrences, as for interval-like expressions.


def parse_cron(raw: Any) -> CronExpression:
    """Parse a cron expression. Raises `WhenInvalid`."""
    return _parse(raw if isinstance(raw, str) else normalize_text(raw, PATH, CHARS_MAX))


@lru_cache(256)
def _parse(raw: str) -> CronExpression:
    text = _unwrap(normalize_text(raw, PATH, CHARS_MAX))
    fields = re.sub(r" ?([,-]) ?| ?(/) ?(?=\d)", r"\1\2", text).split()  # MON, WED - FRI
    if len(fields) != len(FIELDS) or "?" in text:
        raise WhenInvalid(PATH, explain_unsupported_cron(fields, PATH))
    numbers = normalize_fields(fields, PATH)
    try:
        CronSim(numbers, EPOCH)
    except CronSimError:  # all else has been checked
        raise WhenInvalid(PATH, f"never matches: the month {fields[3]} has no day {fields[2]}") from None
    return CronExpression(
        " ".join(fields).upper(), numbers, any(sign in fields[0] + fields[1] for sign in "*-/")
    )


def next_time(fields: str, local: datetime) -> datetime | None:
    """Return the next matching local time after `local`, or None if there is none within fifty years."""
    found: datetime | None = next(CronSim(fields, local), None)
    return found


def _unwrap(text: str) -> str:
    """Expand a macro such as `@daily`, or strip `cron(…)`. Raises `WhenInvalid` for unsupported forms."""
    if text.startswith("@") and (fields := MACROS.get(text.lower())):
        return fields
    if found := re.fullmatch(r"cron ?\((.*)\)", text, re.IGNORECASE):
        return found[1]
    if found := re.match(r"(?:CRON_)?TZ ?= ?(\S+)", text, re.IGNORECASE):
        raise WhenInvalid(PATH, f'put the time zone in its own field: {{"cron": "…", "zone": "{found[1]}"}}')
    if (found := re.fullmatch(r"(?:@?every |rate ?\()([^()]+)\)?", text, re.IGNORECASE)) and _is_interval(
        found[1]
    ):
        raise WhenInvalid(PATH, f'write {{"every": "{found[1]}"}}')
    if text.lower() == "@reboot":
        raise WhenInvalid(
            PATH, "@reboot is not supported, because a cluster continues to run while its machines restart"
        )
    if text.startswith("@"):
        raise WhenInvalid(PATH, f"{text[:40]} is unknown; the macros are {', '.join(MACROS)}")
    return text


def _is_interval(text: str) -> bool:
    """Return whether the text is a valid interval for `every`. For example, `day at 2` is not."""
    try:
        parse_interval(text)
    except WhenInvalid:
        return False
    return True
