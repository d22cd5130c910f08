"""Discovers the commands, and imports each one only when it is used.

Every module in a group's `commands` folder is one command. For example, `thaiyyal-node dead-letters` is
`cli/dead_letters/commands/dead_letters.py`. The module defines:

    a docstring   its help; the first sentence appears in the list of commands
    SECTION       its heading in that list, one of SECTIONS
    ORDER         its position in the section; the default is last
    command       the click command or group

The list is built by parsing the source files, so `--help` and shell completion import none of them.
"""

from __future__ import annotations

import ast
import os
from functools import cache
from importlib import import_module
from pkgutil import get_data, iter_modules
from typing import Final

import click

from cli.common import exits

SECTIONS: Final = (
    "Run nodes",
    "Run workflows",
    "Look at executions",
    "Decide about failures",
    "Operate a cluster",
    "Look after security",
    "Keep copies",
    "About",
)


def command_names() -> list[str]:
    """Return the names of all commands, as users type them."""
    return sorted(_command_paths())


def load_command(name: str) -> click.Command | None:
    """Import and return a command, or return None if there is no such command."""
    if name not in command_names():
        return None
    module = import_module("cli." + _command_paths()[name].removesuffix(".py").replace("/", "."))
    command: click.Command | None = getattr(module, "command", None)
    if command is None:
        raise _missing_part_error(name, "`command`, which runs")
    command.name, command.help = name, module.__doc__
    return command


@cache
def commands_by_section() -> dict[str, dict[str, click.Command]]:
    """Return placeholder commands that have only help text, by section and name, in display order."""
    found = []
    for name in command_names():
        path = _command_paths()[name]
        tree = ast.parse(get_data("cli", path) or b"", path)
        constants = {
            ast.unparse(statement.targets[0]): statement.value.value
            for statement in tree.body
            if isinstance(statement, ast.Assign) and isinstance(statement.value, ast.Constant)
        }
        help, section = ast.get_docstring(tree), constants.get("SECTION")
        if help is None:
            raise _missing_part_error(name, "a docstring, which is its help")
        if section not in SECTIONS:
            raise _missing_part_error(
                name, f"a line `SECTION = …` with one of {', '.join(map(repr, SECTIONS))}"
            )
        found.append((section, constants.get("ORDER", 1000), name, help))
    return {
        title: {
            name: click.Command(name, help=help)
            for section, _, name, help in sorted(found)
            if section == title
        }
        for title in SECTIONS
    }


@cache
def _command_paths() -> dict[str, str]:
    """Return each command's source file, relative to `cli/`, by command name. This also works in a zip archive."""
    root = os.path.dirname(__file__)
    return {
        module.name.replace("_", "-"): f"{group.name}/commands/{module.name}.py"
        for group in iter_modules([root])
        for module in iter_modules([os.path.join(root, group.name, "commands")])
    }


def _missing_part_error(name: str, what: str) -> exits.Stop:
    return exits.Stop(f"cli/{_command_paths()[name]} lacks {what}", exits.NOT_OK)
