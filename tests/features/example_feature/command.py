"""The `thaiyyal-node notes` command."""

from __future__ import annotations

import click

SECTION = "Operate"
ORDER = 55


@click.command()
def command() -> None:
    """Print an example note."""
    click.echo("a note")
