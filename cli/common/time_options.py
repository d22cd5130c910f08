"""The `--since` and `--before` options, which select a period in the same way in every command.

The period includes `--since` and excludes `--before`. Both accept a date, a time, or a duration before now. Some routes
expect the last day or second of the period instead, so the functions here convert `--before` for them.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import click

from node.language.request_times import duration_s, parse_absolute_time, parse_time

SINCE_HELP: Final = "Start of the period: a date (2027-01-04), a time, or a duration ago (2h)."
BEFORE_HELP: Final = "End of the period, which is not included."


def to_unix_time(context: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    """Parse `2h` (ago), `2026-12-17` or `2026-12-17T08:00:00+01:00` as Unix time. The default zone is UTC."""
    if value is None:
        return None
    # A number alone means seconds ago, but 20261217 is a date.
    is_seconds = re.fullmatch(r"(?![12][0-9]{7}\Z)\s*[0-9]{1,9}(\.[0-9]{1,3})?\s*", value)
    try:
        return parse_time(f"{value.strip()}s" if is_seconds else value, now=datetime.now(UTC).timestamp())
    except ValueError:
        text = f"{value!r} is not a time; give a date (2026-12-17), a date and time, or a duration ago (5m, 2h, 1d)"
        raise click.BadParameter(text, context, parameter) from None


def resolve_delay(value: str) -> str:
    """Replace a duration from now (`10m`) by its time. The node parses any other value."""
    try:
        if value[-1:].isalpha():
            return (datetime.now(UTC) + timedelta(seconds=duration_s(value))).isoformat()
    except ValueError, OverflowError:
        pass
    return value


def to_day(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Return the UTC day of `--since`, or the last day before `--before`, for a report that covers whole days."""
    if value is None:
        return value
    ago = _time_ago(value)
    try:
        moment = ago or parse_absolute_time(value).astimezone(UTC)
        if not ago and moment.timestamp() % 86400:
            raise ValueError(value)
        return (moment.date() - timedelta(days="--before" in parameter.opts)).isoformat()
    except ValueError, OverflowError:
        if "--since" in parameter.opts:
            return value  # The node rejects it, with the exit status that scripts expect.
        text = f"{value!r} is not a day; give a date (2026-12-17) or a duration ago (7d)"
        raise click.BadParameter(text, context, parameter) from None


def to_absolute(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Replace a duration ago by its time. The node parses any other value, in the schedule's time zone."""
    moment = None if value is None else _time_ago(value)
    return moment.isoformat(timespec="seconds") if moment else value


def last_moment_before(before: str, zone: str) -> str:
    """Return the last millisecond of a period that ends at `before`, a date or time in this time zone."""
    from node.language.v2.expressions.time_zones import zone_of

    try:
        end = parse_absolute_time(before, zone_of(zone)).astimezone(UTC)
        return (end - timedelta(milliseconds=1)).isoformat()
    except ValueError, OverflowError:
        text = f"{before!r} is not a date or a time, such as 2027-01-04 or 2027-01-04T08:00"
        raise click.BadParameter(text, param_hint="--before") from None


def _time_ago(text: str) -> datetime | None:
    try:
        return datetime.now(UTC) - timedelta(seconds=duration_s(text)) if text[-1:].isalpha() else None
    except ValueError, OverflowError:
        return None


def period_option(
    name: str, parameter: str, callback: Callable[..., Any] | None = None, **settings: Any
) -> Callable[[Any], Any]:
    """Return a decorator that adds `--since` or `--before`, and passes it to the command as `parameter`."""
    defaults: dict[str, Any] = {"metavar": "TIME", "help": SINCE_HELP if name == "--since" else BEFORE_HELP}
    return click.option(name, parameter, callback=callback, **defaults | settings)


since_option = period_option("--since", "since", to_unix_time)
before_option = period_option("--before", "until", to_unix_time)


def datetime_from_ms(at: int) -> datetime:
    """Convert an audit timestamp, in Unix milliseconds, to a UTC datetime."""
    return datetime.fromtimestamp(at / 1000, UTC)
