"""Reads the options that signals, queries and updates share, and prints the replies to queries and updates."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Coroutine
from typing import Any, Final

import click

from cli.common import exits
from cli.common.files import json_argument
from cli.common.node_calls import call_node
from cli.common.options import (
    MANY_DIGITS,
    InputPairs,
    apply_registered_types,
    parse_pairs,
    refuse_rounded_decimals,
)
from cli.ui.hints import with_node
from cli.ui.output import print_json
from cli.ui.text import one_line
from thaiyyal.client import ApiError, Client, HandlerRejected, Unreachable, UpdateTimeout

_quiet_s: Final = 1.0
"""The time after which a command says why an update is still pending."""

payload_option: Final = click.option(
    "--payload", metavar="JSON|@FILE", default="null", help="Value that the handler receives."
)
timeout_option: Final = click.option(
    "--timeout",
    "timeout_s",
    metavar="SECONDS",
    type=click.FloatRange(min=0),
    help="Stop waiting for the reply after this time. The update continues.",
)


def start_options[Command: Callable[..., Any]](kind: str) -> Callable[[Command], Command]:
    """Return a decorator that adds `--start` and `--input` to the command for a `kind` of message."""
    start = click.option(
        "--start",
        is_flag=True,
        help=f"With WORKFLOW/KEY, start the workflow if no execution can receive the {kind}.",
    )
    inputs = click.option(
        "--input",
        "-i",
        "pairs",
        metavar="NAME=VALUE",
        multiple=True,
        callback=parse_pairs,
        help="A workflow input for --start, as for `run`.",
    )
    return lambda command: start(inputs(command))


class Message:
    """A signal, query or update from the command line. The constructor ends the command if the options are invalid."""

    def __init__(
        self, receiver: str, name: str, payload: str, *, start: bool = False, pairs: InputPairs | None = None
    ) -> None:
        self._receiver, self._name, self._start, self._pairs = receiver, name, start, pairs
        try:
            self._value, self._text = json_argument(payload, "--payload")
        except click.BadParameter as error:
            if payload.startswith("@") or payload == "-" or "JSON number" in error.message:
                raise
            advice = f"for a string, write --payload {shlex.quote(f'"{payload}"')}"
            if payload.startswith(("{", "[", '"')):
                advice = "put JSON in single quotes, and its strings in double quotes"
            raise click.BadParameter(f"{error.message}; {advice}", param_hint="--payload") from None
        if pairs and not start:
            raise click.UsageError("--input needs --start")
        if start and "/" not in receiver:
            raise click.UsageError("--start needs WORKFLOW/KEY in place of an ID")

    async def arguments(self, client: Client) -> dict[str, Any]:
        """Return the client's arguments `payload` and, with `--start`, `start`."""
        if MANY_DIGITS.search(self._text) and (definition := await self._definition(client)):
            refuse_rounded_decimals(self._text, self._value, definition, self._name)
        if not self._start:
            return {"payload": self._value}
        inputs = await apply_registered_types(client, self._receiver.partition("/")[0], None, self._pairs)
        return {"payload": self._value, "start": {"inputs": inputs or {}}}

    async def _definition(self, client: Client) -> Any:
        """Return the definition of the receiving workflow, or None if it cannot be read."""
        try:
            if "/" in self._receiver:
                return (await client.get_workflow(self._receiver.partition("/")[0])).payload
            found = await client.get(self._receiver)
            return (await client.get_workflow(found.workflow_id, version=found.workflow_version)).payload
        except ApiError:  # The message reports its own error, and needs no permission to read.
            return None


def call_handler(addresses: list[str], request: Callable[[Client], Coroutine[Any, Any, Any]]) -> Any:
    """Run `request` like `call_node`, and end the command with the handler's message if it is rejected."""
    try:
        return call_node(addresses, request)
    except HandlerRejected as error:
        raise exits.Stop(one_line(f"{error.message} ({error.code})"), exits.REFUSED) from None


def print_update_reply(
    addresses: list[str],
    execution_id: str,
    name: str,
    key: str,
    first: Callable[[Client, float], Coroutine[Any, Any, Any]],
    *,
    timeout_s: float | None,
    as_json: bool,
    pending_status: int = exits.NOT_OK,
) -> None:
    """Print the result of an update, or else the command that fetches it. `first` makes the first request."""

    async def request(client: Client) -> Any:
        nonlocal execution_id
        try:
            return await first(client, _quiet_s if timeout_s is None else min(timeout_s, _quiet_s))
        except UpdateTimeout as pending:
            execution_id = pending.execution_id
            click.echo(one_line(f"update {name} is pending: {pending.detail}"), err=True)
            if timeout_s is not None and timeout_s <= _quiet_s:
                raise
        left_s = None if timeout_s is None else timeout_s - _quiet_s
        return await client.update_result(execution_id, name, key, timeout_s=left_s)

    def advise(state: str) -> None:
        words = shlex.join([execution_id, name, "--key", key])
        text = f"{state} To fetch its reply:\n  thaiyyal-node executions update-result {words}"
        click.echo(with_node(text), err=True)

    try:
        result = call_handler(addresses, request)
    except UpdateTimeout:
        if as_json:
            print_json({"status": "pending", "execution_id": execution_id, "key": key})
        advise("The update continues.")
        raise SystemExit(pending_status) from None
    except (KeyboardInterrupt, Unreachable, ApiError) as error:
        if not isinstance(error, ApiError) or error.status >= 500:
            advise("The update may still run, so repeat it only with the same --key.")
        raise
    print_json({"status": "completed", "result": result, "key": key} if as_json else result)
