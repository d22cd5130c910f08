"""Prints results: tables on a terminal, plain lines elsewhere, and JSON for programs.

Results go to standard output. Progress and notes go to standard error.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Sequence
from typing import Any, Final

import click

from cli.ui.hints import with_node
from cli.ui.text import json_text, one_line
lazy from cli.ui.consoles import err_console, out_console
lazy from cli.ui.tables import plain_table

# Control characters that JSON does not escape, and that some terminals interpret.
_C1_CONTROLS: Final = re.compile("[\x80-\x9f]")


def print_json(document: Any) -> None:
    """Print a JSON document, indented on a terminal and on one line elsewhere."""
    print_json_line(document, indent=2 if sys.stdout.isatty() else None)


def print_json_line(document: Any, *, indent: int | None = None) -> None:
    """Print a JSON document, on one line unless `indent` is given."""
    click.echo(printable_json(document, indent=indent))


def printable_json(document: Any, *, indent: int | None = None) -> str:
    """Serialize to JSON, escaping every character that a terminal could interpret."""
    text = json_text(document, indent=indent)
    return text if text.isascii() else _C1_CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def note(text: str) -> None:
    """Print a note on standard error. Commands in it are adjusted to call the current node."""
    err_console().print(with_node(text))


def report_result(text: str, document: Any, *, as_json: bool) -> None:
    """Report a change: print `text` as a note, or the updated object if `as_json` is set."""
    if as_json:
        print_json(document)
    else:
        note(text)


def print_table(
    headings: Sequence[str],
    rows: Sequence[Sequence[Any]],
    *,
    drops: Sequence[str] = (),
    whole: Collection[str] = (),
) -> None:
    """Print a table on a terminal. Elsewhere, print tab-separated rows without a header, for `cut` and `awk`."""
    if sys.stdout.isatty():
        console = out_console()
        console.print(plain_table(headings, rows, width=console.width, drops=drops, whole=whole))
        return
    for row in rows:
        click.echo("\t".join(one_line(str(cell)) for cell in row))
