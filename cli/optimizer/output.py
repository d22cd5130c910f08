"""Prints suggestions, experiments and their outcomes."""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Iterator, Sequence
from typing import Final

from rich.cells import cell_len

from cli.analytics.formatting import print_line
from cli.ui.text import age_text, count_text, one_line
from thaiyyal.api.analytics.queries import JsonObject
lazy from cli.ui.consoles import out_console

_HEADINGS: Final = ("#", "CHANGE", "PROMISES (90 %)", "EVIDENCE")
_outcomes_shown_max: Final = 5
"""The most outcomes that are printed. `--json` includes all of them."""


def print_labeled(label: str, text: str, style: str = "") -> None:
    """Print text after a label. On a narrow terminal, it wraps with a hanging indent."""
    width = max(out_console().width - len(label), 20) if sys.stdout.isatty() else sys.maxsize
    lines = textwrap.wrap(one_line(text), width, break_long_words=False, break_on_hyphens=False)
    for at, line in enumerate(lines):
        print_line((" " * len(label) if at else label) + line, style)


def numbers_text(numbers: Sequence[int]) -> str:
    """Format numbers as a list, such as `1, 2 and 4`."""
    *first, last = map(str, numbers)
    return f"{', '.join(first)} and {last}" if first else last


def print_suggestions(found: JsonObject) -> None:
    """Print a table with remarks under each row, or a block for each suggestion if the table is too wide."""
    suggestions = found["suggestions"]
    rows = [
        [
            one_line(cell)
            for cell in (str(s["number"]), s["title"], s["promise"]["text"], s["evidence"]["text"])
        ]
        for s in suggestions
    ]
    widths = [max(map(cell_len, column)) for column in zip(_HEADINGS, *rows, strict=True)]
    is_table = not sys.stdout.isatty() or sum(widths) + 2 * len(widths) - 2 <= out_console().width
    margin = " " * (widths[0] + 2)

    def padded(row: Sequence[str]) -> str:
        cells = [cell + " " * (width - cell_len(cell)) for cell, width in zip(row, widths, strict=True)]
        return "  ".join([row[0].rjust(widths[0]), *cells[1:]]).rstrip()

    if is_table:
        print_line(padded(_HEADINGS), "bold")
    for at, (each, row) in enumerate(zip(suggestions, rows, strict=True)):
        remarks = list(_remarks(each, found))
        if is_table:
            print_line(padded(row))
            for label, text in remarks:
                print_labeled(f"{margin}  {label}: ", text, "bright_black")
            continue
        if at:
            print_line("")
        print_labeled(f"{row[0]:>{widths[0]}}  ", row[1], "bold")
        for label, text in (("promises (90 %)", row[2]), ("evidence", row[3]), *remarks):
            print_labeled(f"{margin}{label:<17}", text)


def _remarks(suggestion: JsonObject, found: JsonObject) -> Iterator[tuple[str, str]]:
    if suggestion["state"] != "open":
        yield "state", "is being tried" if suggestion["state"] == "trying" else "waits to be tried"
    yield from (("costs", each) for each in suggestion["costs"])
    yield from (("could differ", each) for each in suggestion["could_differ"])
    if found["auto"]["on"] and (why := suggestion["needs_person"]):
        yield "not by auto", "for what could differ" if why in suggestion["could_differ"] else why
    for kind in found["kinds"]:
        if kind["kind"] == suggestion["kind"] and kind["kept"] < kind["tried"]:
            yield "record", track_record_text(kind)


def track_record_text(kind: JsonObject) -> str:
    """Describe how often a rule's predictions were met."""
    return f"{kind['kept']} of {count_text(kind['tried'], 'promise')} about {kind['kind']} kept"


def auto_text(auto: JsonObject) -> str:
    """Describe whether auto mode is on, and why it is off or waiting."""
    if not auto["on"]:
        return f"auto was turned off: {auto['ended']}" if auto["ended"] else "auto is off"
    waits = f", and waits: {auto['hindered']}" if auto["hindered"] else ""
    return f"auto is on, with the permissions of {auto['by']}{waits}"


def print_experiment(experiment: JsonObject) -> None:
    """Print the status of the running experiment."""
    head = f"trying {numbers_text(experiment['numbers'])}"
    if experiment["to_version"]:
        head += f" as version {experiment['to_version']}, on {experiment['share']:g} % of the starts"
    head += f"; then {numbers_text(experiment['waiting'])}" if experiment["waiting"] else ""
    print_labeled("", head, "bold")
    print_labeled(
        "  ", f"started {age_text(experiment['started_at'])} by {experiment['started_by'] or 'auto'}"
    )
    print_labeled("  ", f"waits for {experiment['waits_for']}")


def print_outcomes(outcomes: Sequence[JsonObject]) -> None:
    """Print the most recent outcomes."""
    print_line("earlier", "bold")
    for each in outcomes[:_outcomes_shown_max]:
        print_outcome(each, "  ")
    if len(outcomes) > _outcomes_shown_max:
        print_line(f"  and {len(outcomes) - _outcomes_shown_max} more; use --json to see all")


def print_outcome(outcome: JsonObject, margin: str = "") -> None:
    """Print a suggestion's title and how it ended."""
    label = f"{margin}{outcome['number']}  "
    by = f" by {outcome['by']}" if outcome["by"] else ""
    how = f"{outcome['outcome'].replace('_', ' ')} {age_text(outcome['at'])}{by}"
    print_labeled(label, outcome["title"])
    print_labeled(" " * len(label), f"{how}: {outcome['text']}" if outcome["text"] else how)
