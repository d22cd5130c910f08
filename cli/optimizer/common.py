"""Argument parsing and API error handling that all `workflows optimizations` commands share."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Coroutine
from typing import Any, Final

import click

from cli.common.node_calls import call_node
from cli.common.options import parse_workflow_ref
from cli.ui.text import one_line
from thaiyyal.client import ApiError, Client

_OPTION_NAMES: Final = {"every_s": "--every", "by_key": "--by", "last_s": "--last", "numbers": "NUMBER"}
"""The command-line names of the body fields whose option is named differently."""
_RANGE_MESSAGES: Final = {
    r"expected `\w+` <= (\S+?)(\.0)?$": r"at most \1",
    r"expected `\w+` >= (\S+?)(\.0)?$": r"at least \1",
    r"expected `array` of length <= (\d+)": r"at most \1 of them",
    r"expected `str` of length <= (\d+)": r"at most \1 characters",
}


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
    """Return a `workflows optimizations` command that the user can paste into a shell."""
    words = [command, *(["--"] if workflow.startswith("-") else []), workflow]
    return " ".join(["thaiyyal-node workflows optimizations", shlex.join(words), *map(str, more)])
