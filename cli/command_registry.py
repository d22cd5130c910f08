"""A file here is a command: `thaiyyal-node dead-letters` is dead_letters.py, which is loaded when it is used. It has

    a docstring   its help; the first sentence stands in the list of all commands
    SECTION       where in that list: one of SECTIONS
    ORDER         its place in the section; without it the command comes last
    command       what runs: a command or a group of click

The list is made from the text of the files: `--help` and completion load none of them.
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
    """Of all commands, as they are typed."""
    return sorted(_command_paths())


def load_command(name: str) -> click.Command | None:
    """The command; None for a name that is none."""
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
    """By section and name, in the order of the help: commands that have their help and nothing to run."""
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
