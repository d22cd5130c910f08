"""Collects the values of template parameters from `-p` options and from interactive prompts."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click
import msgspec

from cli.common import exits
from cli.common.files import read_text
from cli.common.node_calls import call_node
from cli.ui.output import note
from cli.ui.text import json_text, one_line
from node.features.templates.format.parameters import (
    AnswersInvalid,
    TemplateParameter,
    parse_answer,
    validate_answers,
)
from thaiyyal.api.templates.calls import JsonObject


def parameter_option[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the `-p` option, which collects the unparsed values by parameter name."""
    return click.option(
        "--parameter",
        "-p",
        "typed",
        metavar="NAME=VALUE",
        multiple=True,
        callback=_pairs,
        help="Set a template parameter. May be repeated. @FILE reads the value from a file; @@ is a literal @.",
    )(command)


def _pairs(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> dict[str, str]:
    found = {}
    for each in values:
        name, equals, text = each.partition("=")
        if not equals or not name:
            raise click.BadParameter(
                "write NAME=VALUE; `thaiyyal-node templates show TEMPLATE` lists the names"
            )
        if name in found:
            raise click.BadParameter(f"{name} is given twice; write an array as JSON, or with commas")
        is_file = text.startswith("@") and not text.startswith("@@")
        found[name] = (
            read_text(text[1:]).removesuffix("\n").removesuffix("\r") if is_file else text.removeprefix("@")
        )
    return found


def can_prompt(*, yes: bool, as_json: bool) -> bool:
    """Return whether stdin is a terminal and no option has disabled prompts."""
    return sys.stdin.isatty() and not yes and not as_json


def parameters_in(template: JsonObject) -> list[TemplateParameter]:
    """Return the parameters of a template in an API response."""
    return msgspec.convert(template["parameters"], list[TemplateParameter])


def read_answers(parameters: list[TemplateParameter], typed: Mapping[str, str]) -> dict[str, Any]:
    """Parse and validate the `-p` values. Exits the command if one is invalid."""
    by_name = {each.name: each for each in parameters}
    values = {
        name: parse_answer(by_name[name], text) if name in by_name else text for name, text in typed.items()
    }
    try:
        return validate_answers(parameters, values)
    except AnswersInvalid as error:
        lines = [one_line(f"-p {name}: {text}") for name, text in error.problems.items()]
        raise exits.Stop("\n".join(lines), exits.USAGE) from None


def prompt_for_answers(addresses: list[str], parameters: Sequence[TemplateParameter]) -> dict[str, Any]:
    """Prompt for each parameter in turn.

    Accepting a default records no answer (except for connections), so that the value follows later template updates.
    """
    answers = {}
    for each in parameters:
        value = _prompt_for_answer(each, _connections_for(addresses, each))
        if value is not msgspec.UNSET and (each.connection or json_text(value) != _default_of(each)):
            answers[each.name] = value
    return answers


def required_option_hint(parameter: TemplateParameter) -> str:
    """Return the `-p` option that the user has to add for a required parameter."""
    example = "" if parameter.example is msgspec.UNSET else f", such as {_format_value(parameter.example)}"
    return one_line(f"-p {parameter.name}=…  {parameter.title}{example}")


def _prompt_for_answer(parameter: TemplateParameter, connections: list[str]) -> Any:
    note(one_line(f"{parameter.title} ({parameter.name}). {parameter.description}".rstrip(". ")))
    default = parameter.default
    if parameter.connection:
        for number, name in enumerate(connections, 1):
            note(f"  {number}) {name}")
        note(f"  {'or ' * bool(connections)}the name of a new connection")
        if connections and default not in connections:
            default = connections[0]
    elif isinstance(choices := parameter.schema.get("enum"), list):
        note(one_line(f"  one of: {', '.join(map(_format_value, choices[:50]))}"))
    elif parameter.example is not msgspec.UNSET:
        note(one_line(f"  such as {_format_value(parameter.example)}"))
    offer = "" if default is msgspec.UNSET else f" [{one_line(_format_value(default))[:200]}]"
    while True:
        text = click.prompt(f"  {parameter.name}{offer}", default="", show_default=False, err=True)
        if not text and (offer or not parameter.required):
            return default
        numbered = {
            str(number): name for number, name in enumerate(connections, 1) if text not in connections
        }
        try:
            if text:
                value = parse_answer(parameter, numbered.get(text, text))
                return validate_answers([parameter], {parameter.name: value})[parameter.name]
            note("  a value is required")
        except AnswersInvalid as error:
            note(one_line(f"  {next(iter(error.problems.values()))}"))


def _connections_for(addresses: list[str], parameter: TemplateParameter) -> list[str]:
    if not parameter.connection:
        return []
    type = None if parameter.connection == "*" else parameter.connection
    return [each.name for each in call_node(addresses, lambda client: client.connections.list(type=type))]


def _default_of(parameter: TemplateParameter) -> str | None:
    return None if parameter.default is msgspec.UNSET else json_text(parameter.default)


def _format_value(value: Any) -> str:
    return value if isinstance(value, str) else json_text(value)
