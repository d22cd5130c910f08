"""Argument parsing and API error handling that all `optimize` commands share."""

from __future__ import annotations

import difflib
import re
import shlex
from collections.abc import Callable, Coroutine
from typing import Any, Final

import click

from cli.aliases import COMMAND_ALIASES, OLD_NAME_KEY
from cli.command_registry import CommandGroup
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option, parse_workflow_ref
from cli.ui.output import one_line
from thaiyyal.client import ApiError, Client

_LIST: Final = "list"
_OPTION_NAMES: Final = {"every_s": "--every", "by_key": "--by", "last_s": "--last", "numbers": "NUMBER"}
"""The command-line names of the body fields whose option is named differently."""
_RANGE_MESSAGES: Final = {
    r"expected `\w+` <= (\S+?)(\.0)?$": r"at most \1",
    r"expected `\w+` >= (\S+?)(\.0)?$": r"at least \1",
    r"expected `array` of length <= (\d+)": r"at most \1 of them",
    r"expected `str` of length <= (\d+)": r"at most \1 characters",
}


class _OptimizeGroup(CommandGroup):
    """A command group that defaults to `list`, and also accepts options before the command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move the command name to the front, and then parse as usual."""
        positions = [
            at
            for at, word in enumerate(args)
            if not word.startswith("-") and args[max(at - 1, 0)] not in ("-n", "--node")
        ]
        if not positions or ctx.resilient_parsing:
            return super().parse_args(ctx, args)
        first = args[positions[0]]
        if (verb := self.get_command(ctx, first)) is None or "--" in args[: positions[0]]:
            if len(positions) > 1:
                raise click.UsageError(self._usage_hint([args[at] for at in positions]), ctx)
            return super().parse_args(ctx, [_LIST, *args])
        if len(positions) == 1 and not {*args} & {*ctx.help_option_names}:
            if ctx.meta.get(OLD_NAME_KEY) and f"{self.path} {first}" in COMMAND_ALIASES.values():
                # The old command had no verb of this name, so `optimize decline` names a workflow.
                return super().parse_args(ctx, [_LIST, *args])
            raise click.UsageError(
                f"`{first}` needs a workflow. For a workflow with that name: workflows optimizations {_LIST} {first}",
                click.Context(verb, ctx, first),
            )
        return super().parse_args(ctx, [first, *args[: positions[0]], *args[positions[0] + 1 :]])

    def _usage_hint(self, words: list[str]) -> str:
        first, second, *rest = words
        if second in self.commands:
            return f"the verb comes first: workflows optimizations {shlex.join([second, first, *rest])}"
        if matches := difflib.get_close_matches(first, self.commands, n=1):
            return f"No such command {first!r}. Did you mean {matches[0]!r}?"
        if second.isdigit():
            return f"to see a suggestion: workflows optimizations show {shlex.join([first, second])}"
        return f"No such command {first!r}. Without a command, give only a workflow."


@click.group(cls=_OptimizeGroup, subcommand_metavar="WORKFLOW | COMMAND [ARGS]...")
@node_option
@json_option
def group(addresses: list[str], as_json: bool) -> None:
    """Optimize a workflow. These options are passed on to the subcommand."""


def _parse_workflow_id(context: click.Context, parameter: click.Parameter, name: str) -> str:
    if name in ("", ".", "..") or "/" in name:
        raise click.BadParameter("give the ID of a registered workflow (see `thaiyyal-node workflows list`)")
    id, _ = parse_workflow_ref(name)
    if "@" in name:
        raise click.BadParameter(f"suggestions always apply to the live version; write {id}")
    return id


workflow_argument: Final = click.argument("workflow", callback=_parse_workflow_id)
NUMBER: Final = click.IntRange(1, 2**31 - 1)


def call_optimizer[T](addresses: list[str], request: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    """Run an API request, and reword its errors to name command-line options instead of body fields."""
    try:
        return call_node(addresses, request)
    except ApiError as error:
        error.detail = one_line(error.detail)
        if error.code == "invalid_value" and (field := re.match(r"(\w+)(\[\d+\])?:", error.detail)):
            error.detail = _OPTION_NAMES.get(field[1], f"--{field[1]}") + error.detail[field.end() - 1 :]
            for bound, words in _RANGE_MESSAGES.items():
                error.detail = re.sub(bound, words, error.detail)
            error.problems, error.what_to_do = [], ""
        elif error.code == "not_found":
            is_about_suggestion = "suggestion" in error.detail
            error.what_to_do = (
                ""
                if is_about_suggestion
                else "`thaiyyal-node workflows list` shows the registered workflows."
            )
        elif error.code == "workflow_invalid":
            error.what_to_do = "`thaiyyal-node validate FILE` shows the lines."
        elif error.code in ("conflict", "too_large"):
            error.what_to_do = ""  # The detail already has the advice.
        raise


def command_line(command: str, workflow: str, *more: object) -> str:
    """Return an `optimize` command that the user can paste into a shell."""
    is_verb = workflow in group.commands or f"workflows optimizations {workflow}" in COMMAND_ALIASES
    is_short = command == _LIST and not is_verb
    words = [*([] if is_short else [command]), *(["--"] if workflow.startswith("-") else []), workflow]
    return " ".join(["thaiyyal-node workflows optimizations", shlex.join(words), *map(str, more)])
