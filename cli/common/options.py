"""Options that several commands share, and parsers for inputs, addresses and durations."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

import click
lazy from click.shell_completion import CompletionItem

from cli.common import exits
from cli.common.files import file_value, parse_argument, read_object
from cli.project.layout import find_project
from cli.ui.hints import NODE_OPTION_KEY
from node.language.loading.identifiers import is_identifier
from thaiyyal._transport.addresses import DEFAULT_ADDRESS, normalize_address
from thaiyyal.api.workflows.names import VersionPin, split_name
from thaiyyal.files import File
lazy from node.language.request_times import duration_s
lazy from thaiyyal.errors import ApiError

if TYPE_CHECKING:
    from thaiyyal.client import Client


def option_group[Command: Callable[..., Any]](*options: Callable[[Any], Any]) -> Callable[[Command], Command]:
    """Return a decorator that adds several options to a command. `--help` shows them in the given order."""

    def add_options(command: Command) -> Command:
        for option in reversed(options):
            command = option(command)
        return command

    return add_options


def node_option[Command: Callable[..., Any]](command: Command) -> Command:
    """Add `--node`, the node to call. Several addresses are tried in order."""
    return click.option(
        "--node",
        "-n",
        "addresses",
        metavar="ADDRESS[,ADDRESS…]",
        envvar="THAIYYAL_NODE",
        default=DEFAULT_ADDRESS.removeprefix("http://"),
        show_default=True,
        show_envvar=True,
        callback=_addresses,
        help="Node to connect to. Several are tried in order. In a project, the default is the node of `dev`.",
    )(command)


def node_argument[Command: Callable[..., Any]](command: Command) -> Command:
    """Take the node's address as a positional argument, for commands whose subject is the node itself."""
    return click.argument(
        "addresses",
        metavar="[ADDRESS[,ADDRESS…]]",
        envvar="THAIYYAL_NODE",
        default=DEFAULT_ADDRESS.removeprefix("http://"),
        callback=_addresses,
    )(command)


def proxies_of(option: str | None) -> Any:
    """Parse `--http-proxy`. Raises `click.BadParameter`, whose message never includes a password."""
    from node.worker.http_steps.proxies import ProxyInvalid, read_proxies

    try:
        return read_proxies(option, os.environ)
    except ProxyInvalid as error:
        raise click.BadParameter(str(error), param_hint="--http-proxy") from None


def json_option[Command: Callable[..., Any]](command: Command) -> Command:
    """Add `--json`, which selects machine-readable output."""
    return click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")(command)


def partition_option[Command: Callable[..., Any]](help: str) -> Callable[[Command], Command]:
    """Return a decorator that adds `--partition NAME`. The value is None if the option is absent."""

    def check(context: click.Context, parameter: click.Parameter, name: str | None) -> str | None:
        if name == "":  # An unset shell variable must not select `default` or the whole cluster.
            raise click.BadParameter("the name is empty")
        return name

    return click.option("--partition", metavar="NAME", callback=check, help=help)


def _addresses(context: click.Context, parameter: click.Parameter, value: str) -> Sequence[str]:
    is_default = context.get_parameter_source("addresses") is click.core.ParameterSource.DEFAULT
    if is_default and (project := find_project()):
        from cli.project.dev_lock import dev_addresses

        return dev_addresses(project)
    try:
        addresses = [normalize_address(part) for part in value.split(",") if part.strip()]
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None
    if not addresses:
        raise click.BadParameter(
            "the value is empty; give HOST:PORT, such as 127.0.0.1:7410", context, parameter
        )
    if context.get_parameter_source("addresses") is click.core.ParameterSource.COMMANDLINE:
        context.meta[NODE_OPTION_KEY] = addresses
    return addresses


def complete_file_path(
    context: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    """Offer file names to shell completion, for an argument that is a file or `-`."""
    return [CompletionItem(incomplete, type="file")]


MANY_DIGITS: Final = re.compile(r"[0-9.]{17}")
"""Matches a number that may be rounded when it is parsed."""


class InputPairs(dict[str, Any]):
    """Parsed NAME=VALUE arguments. `texts` has the original text of each value that did not parse as a string.

    `file_text` is the text of the files that have supplied objects of values.
    """

    def __init__(self, *given: Any) -> None:
        super().__init__(*given)
        self.texts: dict[str, str] = {}
        self.file_text = ""


def parse_pairs(
    context: click.Context, parameter: click.Parameter, values: Sequence[str]
) -> InputPairs | None:
    """Parse arguments such as `amount=3`, `flags='[true]'` and `csv=@sales.csv` with `parse_argument`.

    A bare `@FILE` supplies an object of values. An explicit NAME=VALUE overrides the file. An identifier such
    as `12E3` stays a string.
    """
    if not values:
        return None
    many: dict[str, Any] = {}
    pairs = InputPairs()
    for value in values:
        if value.startswith("@"):
            source = read_object(value[1:], "inputs are a JSON object")
            many |= source.value
            pairs.file_text += f"{source.text}\n"
            continue
        name, equals, text = value.partition("=")
        if not equals or not name:
            raise click.BadParameter(f"{value!r} is not NAME=VALUE or @FILE", context, parameter)
        if name in pairs:
            raise click.BadParameter(f"{name!r} is given twice", context, parameter)
        pairs[name], as_typed = parse_argument(text)
        if not isinstance(pairs[name], str) and is_identifier(name, text):
            pairs[name] = text
        elif not isinstance(pairs[name], str):
            pairs.texts[name] = as_typed
    result = InputPairs(many | pairs)
    result.texts, result.file_text = pairs.texts, pairs.file_text
    return result


def parse_files(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> dict[str, File]:
    """Parse NAME=PATH arguments, and read each file unchanged."""
    files: dict[str, File] = {}
    for value in values:
        name, equals, path = value.partition("=")
        if not equals or not name or not path:
            raise click.BadParameter(f"{value!r} is not NAME=PATH", context, parameter)
        if name in files:
            raise click.BadParameter(f"{name!r} is given twice", context, parameter)
        files[name] = file_value(path)
    return files


def input_options_hint(paths: Iterable[str], workflow: str | None = None) -> str:
    """Suggest the options to add for missing or invalid inputs, given their paths in the error response.

    `workflow` is the definition's JSON, which shows which inputs are files.
    """
    fields = (path.removeprefix("inputs.") for path in paths)
    # The path of a code workflow's input can lead into a record.
    names = dict.fromkeys(
        each if f'"{each}"' in (workflow or "") else re.split(r"[.\[]", each)[0] for each in fields
    )
    files = _inputs_of_type(json.loads(workflow), "bytes") if workflow is not None else set()
    given = [
        f"--file {shlex.quote(name)}=PATH" if name in files else f"--input {shlex.quote(name)}=VALUE"
        for name in names
    ]
    return f"Add {' '.join(given)}"


def _inputs_of_type(workflow: Any, kind: str) -> set[str]:
    """Return the names of the inputs that are declared with type `kind`."""
    try:
        return {name for name, input in workflow["inputs"].items() if input.get("type") == kind}
    except LookupError, TypeError, AttributeError:  # The node reports the invalid definition.
        return set()


def missing_inputs(workflow: Any, given: Iterable[str]) -> list[str]:
    """Return the names of the required inputs that are not in `given`."""
    try:
        return [
            name for name, input in workflow["inputs"].items() if input.get("required") and name not in given
        ]
    except LookupError, TypeError, AttributeError:
        return []


def apply_declared_types(inputs: InputPairs | None, workflow: Any) -> dict[str, Any] | None:
    """Restore the original text of inputs that are declared as strings, so `order=4711` stays a string."""
    if not inputs:
        return inputs
    strings = _inputs_of_type(workflow, "string")
    typed = inputs | {name: text for name, text in inputs.texts.items() if name in strings}
    others = (text for name, text in inputs.texts.items() if name not in strings)
    refuse_rounded_decimals("\n".join([inputs.file_text, *others]), typed, workflow)
    return typed


def refuse_rounded_decimals(text: str, value: Any, workflow: Any, signal: str | None = None) -> None:
    """End the command if parsing `text` has rounded a `Decimal` in the payload of `signal`, or else in the inputs."""
    if not isinstance(workflow, dict) or "types" not in workflow or not MANY_DIGITS.search(text):
        return
    from node.language.inputs import parse_types
    from node.language.rounded_numbers import rounded_decimal
    from thaiyyal.contract.rounded_numbers import rounded_numbers

    rounded = rounded_numbers(text.encode(errors="replace"))
    types = parse_types(workflow["types"], workflow.get("nodes")) if rounded else None
    if types is not None and (issue := rounded_decimal(types, signal, value, rounded)):
        raise click.UsageError(issue.message)


def parse_workflow_ref(name: str, version: VersionPin = None) -> tuple[str, VersionPin]:
    """Split a reference such as `order@8` into (workflow id, version or label)."""
    try:
        return split_name(name, version)
    except ValueError as error:
        raise click.UsageError(str(error)) from None


async def apply_registered_types(
    client: Client, workflow_id: str, version: VersionPin, pairs: InputPairs | None
) -> dict[str, Any] | None:
    """Apply a registered workflow's declared input types, fetching its definition only if necessary."""
    if not pairs or not (pairs.texts or MANY_DIGITS.search(pairs.file_text)):
        return pairs
    try:
        registered = await client.get_workflow(workflow_id, version=version)
    except ApiError:  # The actual request will fail and report the error.
        return pairs
    return apply_declared_types(pairs, registered.payload)


def parse_text_pairs(
    context: click.Context, parameter: click.Parameter, values: Sequence[str]
) -> dict[str, str] | None:
    """Parse NAME=VALUE arguments such as `team=blue`, keeping every value as text."""
    if not values:
        return None
    pairs = {}
    for value in values:
        name, equals, text = value.partition("=")
        if not equals or not name:
            raise click.BadParameter(f"{value!r} is not NAME=VALUE", context, parameter)
        pairs[name] = text
    return pairs


class DurationParam(click.ParamType):  # type: ignore[type-arg]  # not generic in older click releases
    """An option type that converts `90s`, `5m` or `2h` to seconds.

    With `days_max`, the value must be between one second and that many days.
    """

    name = "time"

    def __init__(self, days_max: int | None = None) -> None:
        self._days_max = days_max

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Parse the duration and check its range."""
        try:
            seconds = duration_s(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if self._days_max is not None and not 1 <= seconds <= self._days_max * 86400:
            self.fail(f"{value!r} must be between 1s and {self._days_max}d", param, ctx)
        return seconds


always_json_option = click.option(
    "--json", is_flag=True, expose_value=False, help="Print JSON, which this command always does."
)
cursor_option = click.option(
    "--cursor", help="Show the next page, using the cursor that the previous page printed."
)
yes_option = click.option("--yes", "-y", is_flag=True, help="Do not prompt for confirmation.")


def can_ask() -> bool:
    """Return whether a person can answer a prompt: the input is a terminal, and the command has no `--json`."""
    context = click.get_current_context(silent=True)
    return os.isatty(0) and not (context is not None and context.params.get("as_json"))


def confirm(question: str, yes: bool, *, flag: str = "--yes", word: str = "") -> None:
    """Return only if the user consents, and otherwise end the command. Every confirmation uses this function.

    `yes` is the value of the option `flag`, which is required if nobody can be asked. With `word`, the user must type
    that word instead of `y`.
    """
    if yes:
        return
    if not can_ask():
        why = "--json does not prompt" if os.isatty(0) else "There is no terminal to prompt on"
        raise exits.Stop(f"{question} {why}; add {flag} to confirm.", exits.USAGE)
    if word:
        prompt = f"{question} Type {word} to continue"
        is_confirmed = click.prompt(prompt, err=True, default="", show_default=False) == word
    else:
        is_confirmed = click.confirm(question, err=True)
    if not is_confirmed:
        raise exits.Stop("cancelled; nothing was changed", exits.NOT_OK)
