"""Discovers the commands, imports each one only when it is used, and applies the aliases of `cli/aliases.py`.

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
from collections.abc import Mapping
from functools import cache
from importlib import import_module
from pkgutil import get_data, iter_modules
from typing import TYPE_CHECKING, Any, Final

import click

from cli.aliases import COMMAND_ALIASES, DEFAULT_VERBS, OLD_NAME_KEY, OPTION_ALIASES, OldValue, OptionAlias
from cli.common import exits

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

SECTIONS: Final = ("Everyday commands", "Build", "Operate", "Administer")


class CommandGroup(click.Group):
    """A command group. It has its own subcommands, the modules that name it as PARENT, and their old names."""

    path = ""
    """The words that name the group on the command line, or nothing for the root."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the current names of the subcommands."""
        return sorted(self._summaries())

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the subcommand with this current or old name, or None if there is none."""
        path = self._path_of(cmd_name)
        return self.commands.get(cmd_name) or load_command(COMMAND_ALIASES.get(path, path))

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return the group's own parameters. Those of a default verb are accepted, but the verb parses them."""
        own = super().get_params(ctx)
        return [each for each in own if each not in self.params] if self.path in DEFAULT_VERBS else own

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert the group's default verb, if it has one and the arguments name no other."""
        if self.path in DEFAULT_VERBS and not ctx.resilient_parsing:
            args = self._with_verb_first(ctx, args)
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a subcommand's name, and suggest the closest one for a typo."""
        name = args[0]
        if self._path_of(name) in COMMAND_ALIASES:
            ctx.meta[OLD_NAME_KEY] = True
        if self.get_command(ctx, name) is None and not name.startswith("-") and not ctx.resilient_parsing:
            raise click.UsageError(f"No such command {name!r}.{self._suggestion(ctx, name)}", ctx)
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

    def is_argument(self, name: str) -> bool:
        """Return whether a verb's name, with no argument after it, is the argument of the default verb.

        For example, `cost budgets set` lists the budgets of the tenant `set`, because the verb would need a tenant.
        """
        params = self.commands[name].params if name in self.commands else []
        needs_argument = any(isinstance(each, click.Argument) and each.required for each in params)
        return needs_argument and name != DEFAULT_VERBS[self.path]

    def _path_of(self, name: str) -> str:
        # A name with a space or no letters must not reach another group's commands.
        return f"{self.path} {name.replace(' ', '_') or '_'}".strip()

    def _summaries(self) -> dict[str, str]:
        commands = {**self.commands, **{name: placeholder for _, name, placeholder in _children(self.path)}}
        return {name: command.get_short_help_str(200) for name, command in commands.items()}

    def _suggestion(self, ctx: click.Context, typed: str) -> str:
        import difflib

        paths = {name: self._path_of(name) for name in self.list_commands(ctx)}
        for old, new in COMMAND_ALIASES.items():
            parent, _, name = old.rpartition(" ")
            if parent == self.path:
                paths[name] = new
        near = difflib.get_close_matches(typed, paths, n=1)
        return f" Did you mean {paths[near[0]]!r}?" if near else ""

    def _with_verb_first(self, ctx: click.Context, args: list[str]) -> list[str]:
        takes_value = {
            name
            for option in self.params
            if isinstance(option, click.Option) and not option.is_flag
            for name in option.opts
        }
        at = 0
        while at < len(args) and args[at].startswith("-") and args[at] != "--":
            if args[at] in ctx.help_option_names:
                return [args[at]]
            at += 2 if args[at] in takes_value else 1
        takes_arguments = any(isinstance(each, click.Argument) for each in self.params)
        if not takes_arguments and args[at : at + 1] == ["--"]:
            args = [*args[:at], *args[at + 1 :]]
        if at < len(args) and (not takes_arguments or self._names_verb(ctx, args[at], args)):
            return [args[at], *args[:at], *args[at + 1 :]]
        if not args and any(each.required for each in self.params):
            return args
        return [DEFAULT_VERBS[self.path], *args]

    def _names_verb(self, ctx: click.Context, name: str, args: list[str]) -> bool:
        """Return whether `name`, the first argument in `args`, is a verb and not the default verb's argument."""
        if self.get_command(ctx, name) is None:
            return False
        if not self.is_argument(name) or {*args} & {*ctx.help_option_names}:
            return True
        default = self.commands[DEFAULT_VERBS[self.path]]
        try:
            _, extra, _ = default.make_parser(click.Context(default)).parse_args(list(args))
        except click.UsageError:  # The default verb does not have one of the options.
            return True
        return bool(extra)


class _OldOption(click.Option):
    """A hidden option that passes its value on to the option that replaced it."""

    def __init__(self, alias: OptionAlias, new: click.Option) -> None:
        name = "old" + alias.old.replace("-", "_")
        super().__init__(
            [alias.old, name],
            is_flag=new.is_flag or None,
            multiple=new.multiple,
            hidden=True,
            is_eager=True,
            expose_value=False,
        )
        self._alias, self._new = alias, new

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        """Add the value to the parsed options, before click processes the new option."""
        assert isinstance(opts, dict)
        if self.name in opts:
            value, (old, new) = opts[self.name], self._alias
            if self._new.name in opts:
                raise click.UsageError(f"{old} is the old name of {new}; give only {new}", ctx)
            opts[self._new.name] = OldValue(value) if isinstance(value, str) else value
        return None, args


@cache
def load_command(path: str) -> click.Command | None:
    """Import and return the command with this current name, such as "executions list", or None."""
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
    _apply_aliases(command, path)
    return command


def commands_by_section() -> dict[str, dict[str, click.Command]]:
    """Return placeholders of the top-level commands that have only help text, by section, in display order."""
    return {
        title: {name: placeholder for section, name, placeholder in _children("") if section == title}
        for title in SECTIONS
    }


def _apply_aliases(command: click.Command, path: str) -> None:
    options = {name: each for each in command.params if isinstance(each, click.Option) for name in each.opts}
    command.params = command.params + [
        _OldOption(alias, options[alias.new])
        for alias in OPTION_ALIASES.get(path, ())
        if alias.old not in options
    ]
    if not isinstance(command, CommandGroup):
        return
    command.path = path
    for name, subcommand in command.commands.items():
        _apply_aliases(subcommand, f"{path} {name}")
    if path in DEFAULT_VERBS:
        command.params = command.commands[DEFAULT_VERBS[path]].params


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
