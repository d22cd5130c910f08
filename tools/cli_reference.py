"""Generates the documentation site's list of commands from their `--help`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import click

from cli.main import commands

_WIDTH: Final = 100
_INTRODUCTION: Final = """\
# CLI commands

This page shows the `--help` of every command. The [CLI reference](cli.md) explains what all commands have in common.
"""


def document() -> str:
    """Return the page as Markdown."""
    root = click.Context(
        commands, info_name="thaiyyal-node", terminal_width=_WIDTH, **commands.context_settings
    )
    return "\n".join([_INTRODUCTION, *_sections(root)])


def _sections(context: click.Context) -> Iterator[str]:
    """Yield the section of a command, followed by those of its subcommands."""
    path = context.command_path.removeprefix("thaiyyal-node ")
    yield f"{'###' if ' ' in path else '##'} {path}\n\n```text\n{context.get_help()}\n```\n"
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            assert command is not None
            yield from _sections(click.Context(command, context, name))
