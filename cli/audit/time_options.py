"""The `--since` and `--until` options and timestamp conversion for commands that read the audit log."""

from __future__ import annotations

import re
from datetime import UTC, datetime

import click

from node.request_times import parse_time


def _parse_time(context: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    """Parse `2h` (ago), `2026-12-17` or `2026-12-17T08:00:00+01:00` as Unix time. The default zone is UTC."""
    if value is None:
        return None
    # A number alone means seconds ago, but 20261217 is a date.
    is_seconds = re.fullmatch(r"(?![12][0-9]{7}\Z)\s*[0-9]{1,9}(\.[0-9]{1,3})?\s*", value)
    try:
        return parse_time(f"{value.strip()}s" if is_seconds else value, now=datetime.now(UTC).timestamp())
    except ValueError:
        text = f"{value!r} is no time; give a date (2026-12-17), a date with a time, or how long ago: 90s, 5m, 2h, 1d"
        raise click.BadParameter(text, context, parameter) from None


since_option = click.option(
    "--since", metavar="TIME", callback=_parse_time, help="Not earlier: 2h (ago), 2026-12-17."
)
until_option = click.option("--until", metavar="TIME", callback=_parse_time, help="Only what is earlier.")


def datetime_from_ms(at: int) -> datetime:
    """Convert an audit timestamp, in Unix milliseconds, to a UTC datetime."""
    return datetime.fromtimestamp(at / 1000, UTC)
