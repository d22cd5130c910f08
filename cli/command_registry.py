"""Discovers the commands, and imports each one only when it is used.

Every module in a `commands` folder is one command or command group. For example, `thaiyyal-node dead-letters` is
`cli/dead_letters/commands/dead_letters.py`. The module defines:

    a docstring   its help; the first sentence appears in the list of commands
    PARENT        the group that it belongs to, such as "cluster"
    SECTION       instead of PARENT, for a top-level command: its heading in `--help`, one of SECTIONS
    ORDER         its position in the section; the default is last
    command       the click command or group

The lists are built by parsing the source files, so `--help` and shell completion import none of them.
"""

from __future__ import annotations

import ast
import os
import re
from functools import cache
from importlib import import_module
from pkgutil import get_data, iter_modules
from typing import TYPE_CHECKING, Any, Final

import click

from cli.common import exits

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

SECTIONS: Final = ("Everyday commands", "Build", "Operate", "Administer")


class CommandGroup(click.Group):
    """A command group. It has its own subcommands, and the modules that name it as PARENT."""

    path = ""
    """The words that name the group on the command line, or nothing for the root."""

    def __init__(self, *arguments: Any, default_verb: str | None = None, **settings: Any) -> None:
        """Create a group. It runs `default_verb`, if it has one, when the first argument is not a verb."""
        super().__init__(*arguments, **settings)
        self._default_verb = default_verb

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of the subcommands."""
        return sorted(self._summaries())

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the subcommand with this name, or None if there is none."""
        return self.commands.get(cmd_name) or load_command(self._path_of(cmd_name))

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert the group's default verb, unless the arguments start with a verb or ask for help."""
        if self._default_verb is not None and not ctx.resilient_parsing:
            if args:
                is_default = args[0] not in ctx.help_option_names and self.get_command(ctx, args[0]) is None
            else:
                is_default = not any(each.required for each in self.commands[self._default_verb].params)
            if is_default:
                args = [self._default_verb, *args]
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a subcommand's name, and suggest the same name in another group, or the closest one for a typo."""
        name = args[0]
        if self.get_command(ctx, name) is None and not name.startswith("-") and not ctx.resilient_parsing:
            import difflib

            parents = sorted(_parent_of(each) for each in _sources().get(name, ()))
            near = difflib.get_close_matches(name, self.list_commands(ctx), n=1, cutoff=0.7)
            meant = [f"{parent} {name}".strip() for parent in parents] or list(map(self._path_of, near))
            suggestion = f" Did you mean {' or '.join(map(repr, meant))}?" if meant else ""
            raise click.UsageError(f"No such command {name!r}.{suggestion}", ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the subcommands with their whole first sentence, which click would truncate."""
        with formatter.section("Commands"):
            formatter.write_dl(sorted(self._summaries().items()))

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete the names of subcommands without importing them."""
        from click.shell_completion import CompletionItem

        found = [
            CompletionItem(name, help=summary)
            for name, summary in sorted(self._summaries().items())
            if name.startswith(incomplete)
        ]
        return found + click.Command.shell_complete(self, ctx, incomplete)

    def _path_of(self, name: str) -> str:
        # A name with a space or no letters must not reach another group's commands.
        return f"{self.path} {name.replace(' ', '_') or '_'}".strip()

    def _summaries(self) -> dict[str, str]:
        commands = {**self.commands, **{name: placeholder for _, name, placeholder in _children(self.path)}}
        return {name: command.get_short_help_str(200) for name, command in commands.items()}


@cache
def load_command(path: str) -> click.Command | None:
    """Import and return the command with this name, such as "executions list", or None."""
    parent, _, name = path.rpartition(" ")
    source = next((each for each in _sources().get(name, ()) if _parent_of(each) == parent), None)
    if source is None:
        group = load_command(parent) if parent else None
        return group.commands.get(name) if isinstance(group, click.Group) else None
    module = import_module("cli." + source.removesuffix(".py").replace("/", "."))
    command: click.Command | None = getattr(module, "command", None)
    if command is None:
        raise _missing_part_error(source, "`command`, the click command")
    command.name, command.help = name, module.__doc__
    _set_paths(command, path)
    return command


def commands_by_section() -> dict[str, dict[str, click.Command]]:
    """Return placeholders of the top-level commands that have only help text, by section, in display order."""
    return {
        title: {name: placeholder for section, name, placeholder in _children("") if section == title}
        for title in SECTIONS
    }


def _set_paths(command: click.Command, path: str) -> None:
    if isinstance(command, CommandGroup):
        command.path = path
        for name, subcommand in command.commands.items():
            _set_paths(subcommand, f"{path} {name}")


@cache
def _children(parent: str) -> list[tuple[object, str, click.Command]]:
    """Return the section, name and placeholder of each module that belongs to a group, in display order."""
    found = []
    for name, sources in _sources().items():
        for source in (each for each in sources if _parent_of(each) == parent):
            tree = ast.parse(_text_of(source), source)
            constants = {
                ast.unparse(statement.targets[0]): statement.value.value
                for statement in tree.body
                if isinstance(statement, ast.Assign) and isinstance(statement.value, ast.Constant)
            }
            help, section = ast.get_docstring(tree), constants.get("SECTION")
            if help is None:
                raise _missing_part_error(source, "a docstring, which is its help")
            if not parent and section not in SECTIONS:
                sections = ", ".join(map(repr, SECTIONS))
                raise _missing_part_error(
                    source, f"a line `PARENT = …`, or `SECTION = …` with one of {sections}"
                )
            found.append((constants.get("ORDER", 1000), name, section, help))
    return [(section, name, click.Command(name, help=help)) for _, name, section, help in sorted(found)]


@cache
def _sources() -> dict[str, list[str]]:
    """Return the source files of the commands, relative to `cli/`, by name. This also works in a zip archive."""
    root = os.path.dirname(__file__)
    sources: dict[str, list[str]] = {}
    for folder in iter_modules([root]):
        for module in iter_modules([os.path.join(root, folder.name, "commands")]):
            name = module.name.replace("_", "-")
            sources.setdefault(name, []).append(f"{folder.name}/commands/{module.name}.py")
    return sources


@cache
def _text_of(source: str) -> str:
    return (get_data("cli", source) or b"").decode()


def _parent_of(source: str) -> str:
    found = re.search(r'^PARENT = "(.*)"$', _text_of(source), re.MULTILINE)
    return found[1] if found else ""


def _missing_part_error(source: str, what: str) -> exits.Stop:
    return exits.Stop(f"cli/{source} lacks {what}", exits.NOT_OK)
