"""Notes that people leave for each other."""

from __future__ import annotations

import click

SECTION = "Run workflows"
ORDER = 55


@click.command()
def command() -> None:
    """Say hello."""
    click.echo("a note")
