"""The `cost export` command."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

import click

from cli.common import exits
from cli.common.options import node_option
from cli.cost.report import call_cost_api, scope_options
from cli.ui.output import note


@click.command("export")
@click.option(
    "--format",
    type=click.Choice(["focus-1.0", "focus"]),
    default="focus",
    show_default=True,
    help="focus-1.0 follows the FOCUS specification. focus has the draft column names of focus-validator 1.0.0.",
)
@scope_options
@click.option(
    "--output",
    "-o",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="File to write.  [default: standard output]",
)
@node_option
def export_command(output: Path | None, addresses: list[str], **options: Any) -> None:
    """Export the bill as CSV for cloud cost management tools.

    \b
    Examples:
      thaiyyal-node cost export --month 2026-12 --format focus-1.0 > december.csv
    """
    chunks: list[bytes] = []  # Buffer everything, because a truncated bill would look complete.
    call_cost_api(addresses, lambda client: client.cost.export(chunks.append, **options))
    content = b"".join(chunks)
    if output is None or output == Path("-"):
        sys.stdout.buffer.write(content)
    else:
        try:
            output.write_bytes(content)
        except OSError as error:
            raise exits.Stop(f"{output}: {error.strerror or error}", exits.NOT_OK) from None
    if content.count(b"\n") == 1:
        note("there was no usage in this period, so the file has only its header")
    elif b",false\r\n" in content:  # x_Priced is the last column.
        note("some rows lack a price (x_Priced is false); `thaiyyal-node cost report` lists them")


COMMANDS: Final = (export_command,)
