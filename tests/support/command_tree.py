"""The commands and groups that help shows, by the words that name them."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache

import click

from cli.main import commands


@cache
def tree() -> dict[str, click.Command]:
    def walk(group: click.Group, path: str) -> Iterator[tuple[str, click.Command]]:
        context = click.Context(group)
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            yield path + name, command
            if isinstance(command, click.Group):
                yield from walk(command, f"{path}{name} ")

    return dict(walk(commands, ""))


@cache
def groups() -> dict[str, click.Command]:
    return {path: command for path, command in tree().items() if isinstance(command, click.Group)}


@cache
def leaves() -> dict[str, click.Command]:
    return {path: command for path, command in tree().items() if path not in groups()}
