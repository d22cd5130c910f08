"""Lays out tables for a terminal. Only prose in cells is wrapped, at word boundaries."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.table import Table
from rich.text import Text

from cli.ui.text import one_line


class _MinWidthTable(Table):
    """A table that never shrinks below `needed_width`. On a narrower screen, the terminal wraps its rows."""

    needed_width: int = 0

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        width = max(options.max_width, self.needed_width)
        spare = width - self.needed_width
        for column in self.columns:
            if column.overflow == "ellipsis":  # Otherwise Rich shrinks all columns equally.
                least = column.min_width or 0
                column.max_width = least + spare
                spare -= min(spare, max(0, max(map(cell_len, map(str, column.cells)), default=0) - least))
        yield from super().__rich_console__(console, options.update(width=width))


def plain_table(
    headings: Sequence[str],
    rows: Iterable[Sequence[Any]],
    *,
    title: str | None = None,
    width: int | None = None,
    drops: Sequence[str] = (),
    whole: Collection[str] = (),
) -> Table:
    """Return a table without borders.

    If it does not fit in `width`, the columns in `drops` are omitted: first those without information, then in the
    given order. The `_TRUNCATED_COLUMNS` may be shortened unless they are in `whole`.
    """
    table = _MinWidthTable(title=title, title_justify="left", box=None, pad_edge=False, header_style="bold")
    lines = [[cell if isinstance(cell, Text) else one_line(str(cell)) for cell in row] for row in rows]
    widths = [_min_column_width(heading, lines, position, whole) for position, heading in enumerate(headings)]
    if width is not None:
        visible = _columns_that_fit(headings, lines, widths, width, drops)
        headings = [headings[position] for position in visible]
        widths = [widths[position] for position in visible]
        lines = [[line[position] for position in visible] for line in lines]
    for heading, least in zip(headings, widths, strict=True):
        if heading in _TRUNCATED_COLUMNS and heading not in whole:
            table.add_column(heading, no_wrap=True, overflow="ellipsis", min_width=least)
            continue
        if heading in _WRAPPED_COLUMNS:
            table.add_column(heading, overflow="fold", min_width=least)
            continue
        right = heading in ("STEPS", "SEQ", "ATTEMPT", "VERSION")
        table.add_column(heading, justify="right" if right else "left", no_wrap=True, min_width=least)
    table.needed_width = sum(widths) + _GAP * (len(widths) - 1)
    for line in lines:
        table.add_row(*line)
    return table


# Columns of prose, which wrap on a narrow screen.
_WRAPPED_COLUMNS: Final = frozenset(("DETAIL", "ABOUT"))
_wrapped_width_min: Final = 24
# Columns that may be truncated on a narrow screen. All others are shown in full.
_TRUNCATED_COLUMNS: Final = frozenset(("RESULT", "ERROR", "VALUE", "NAME"))
_cut_width_min: Final = 12
_GAP: Final = 2  # between columns
# Matches a command or a path with spaces, which must not be wrapped because users copy it.
_COPYABLE: Final = re.compile(r"(?<!\S)`?(?:thaiyyal-node |[.~]{0,2}/\S.* )")


def _min_column_width(
    heading: str, lines: Sequence[Sequence[str | Text]], position: int, whole: Collection[str]
) -> int:
    widest = max([len(heading), *(cell_len(str(line[position])) for line in lines)])
    if heading in _TRUNCATED_COLUMNS and heading not in whole:
        return min(widest, _cut_width_min)
    if heading not in _WRAPPED_COLUMNS:
        return widest
    sentences = [str(line[position]) for line in lines]
    whole_ones = [cell_len(text) for text in sentences if _COPYABLE.search(text)]
    words = [cell_len(word) for text in sentences for word in text.split()]
    return max(min(widest, _wrapped_width_min), *whole_ones, *words, 0)


def _columns_that_fit(
    headings: Sequence[str],
    lines: Sequence[Sequence[str | Text]],
    widths: Sequence[int],
    width: int,
    drops: Sequence[str],
) -> list[int]:
    """Return the indexes of the columns to show."""
    visible = dict(zip(headings, widths, strict=True))
    uninformative = [
        heading
        for heading in drops
        if heading in visible and all(str(line[headings.index(heading)]) in ("", "all") for line in lines)
    ]
    for heading in (*uninformative, *drops):
        if sum(visible.values()) + _GAP * (len(visible) - 1) <= width:
            break
        visible.pop(heading, None)
    return [position for position, heading in enumerate(headings) if heading in visible]
