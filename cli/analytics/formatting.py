"""Formats numbers, times and tables for the terminal."""

from __future__ import annotations

import sys
from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from typing import Final

import click
from rich.cells import cell_len
from rich.text import Text

from cli.ui.output import print_table
from cli.ui.text import one_line
lazy from cli.ui.consoles import out_console

NO_VALUE: Final = "–"
_GAP: Final = 2
_padded_width_max: Final = 60
"""The widest padded column. A wider cell is not truncated, and shifts the rest of its own line."""
_UNITS: Final = ((2 * 86400, 86400, "d"), (2 * 3600, 3600, "h"), (120, 60, "min"), (0.9995, 1, "s"))


def seconds_text(seconds: float | None) -> str:
    """Format a duration to three significant digits, such as `412 ms`, `1.25 s` or `3.5 min`."""
    if seconds is None:
        return NO_VALUE
    for least, size, unit in _UNITS:
        if abs(seconds) >= least:
            return f"{number_text(seconds / size)} {unit}"
    return f"{number_text(seconds * 1000)} ms"


def number_text(number: float | None) -> str:
    """Format a number to three significant digits, or as an integer from 100 upward, without an exponent."""
    if number is None:
        return NO_VALUE
    return f"{number:,.0f}" if abs(number) >= 100 else f"{round(number, 3) + 0.0:.3g}"


def share_text(share: float | None) -> str:
    """Format 0.125 as `12.5 %`. Extra digits avoid rounding to 0 % or 100 %."""
    if share is None:
        return NO_VALUE
    digits = next((n for n in range(1, 7) if round(share * 100, n) not in (0, 100)), 1)
    return f"{round(share * 100, digits) + 0.0:,.{digits}f}".removesuffix(".0") + " %"


def minute_text(timestamp: str | None) -> str:
    """Format an RFC 3339 time to the minute. It is shown in UTC, like all periods."""
    return (
        NO_VALUE
        if timestamp is None
        else f"{datetime.fromisoformat(timestamp).astimezone(UTC):%Y-%m-%d %H:%M}"
    )


def period_text(since: str | None, until: str | None) -> str:
    """Describe a period. Either end may be None."""
    if since is None:
        return "at any time" if until is None else f"before {minute_text(until)} UTC"
    if until is None:
        return f"since {minute_text(since)} UTC"
    return f"from {minute_text(since)} to {minute_text(until)} UTC"


def print_line(text: str, style: str = "") -> None:
    """Print one line to standard output."""
    out_console().print(Text(one_line(text), style=style))


def print_list(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    *,
    left: Collection[int],
    drops: Sequence[str] = (),
) -> None:
    """Print a single-table result: aligned on a terminal, and in a form for cut and awk in a pipe."""
    if sys.stdout.isatty():
        print_columns(headings, rows, left=left, drops=drops)
    else:
        print_table(headings, rows)


def print_columns(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    *,
    left: Collection[int] = (0,),
    drops: Sequence[str] = (),
) -> None:
    """Print aligned columns with headings, even in a pipe.

    Columns are right-aligned, except at the indexes in `left`. On a narrow screen, the columns in `drops` are omitted
    in that order. The terminal wraps anything that is still too wide.
    """
    lines = [[one_line(cell) for cell in row] for row in (headings, *rows)]
    widths = {
        index: min(_padded_width_max, max(cell_len(line[index]) for line in lines))
        for index in range(len(headings))
    }
    console = out_console()
    for heading in drops:
        if heading in headings and sum(widths.values()) + _GAP * (len(widths) - 1) > console.width:
            del widths[headings.index(heading)]

    def padded(line: Sequence[str]) -> str:
        cells = []
        for index, width in widths.items():
            padding = " " * (width - cell_len(line[index]))
            cells.append(line[index] + padding if index in left else padding + line[index])
        return (" " * _GAP).join(cells).rstrip()

    console.print(Text(padded(lines[0]), style="bold"))
    if rows:
        click.echo("\n".join(map(padded, lines[1:])))
