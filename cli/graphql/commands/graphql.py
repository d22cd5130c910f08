"""Run a GraphQL query, mutation or subscription.

DOCUMENT is the text itself, a file, or `-` for standard input. The response is printed as JSON. A subscription prints
one line per message until it completes or you press Ctrl-C. If its node fails, it continues on another node given in
--node.

The exit status is 1 if part of the request failed, 4 if all of it failed, and 7 if it needs approval.

A variable gets the type that the document declares. With --document-id, the types are unknown, so `-i order=4711` sends
a number. To send a string, add JSON quotes: `-i order='"4711"'`.

An idempotency key has up to 198 ASCII characters, without spaces or double quotes.

\b
Examples:
  thaiyyal-node graphql '{ executions(first: 5) { nodes { id status } } }'
  thaiyyal-node graphql failed.graphql -i workflow=order
  thaiyyal-node graphql --schema > schema.graphql
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, Final

import click

from cli.approvals.change_request_output import next_steps_text, print_pending_approval
from cli.common import exits
from cli.common.node_calls import call_node
from cli.common.options import (
    InputPairs,
    complete_file_path,
    json_option,
    node_option,
    parse_files,
    parse_pairs,
)
from cli.common.read_options import strong_option, why_option
from cli.graphql.document_files import read_document
from cli.ui.hints import with_node
from cli.ui.output import print_json, print_json_line
from cli.ui.text import one_line
from thaiyyal.api.graphql.calls import check_key
from thaiyyal.api.graphql.documents import Operation, find_operation
from thaiyyal.client import ApprovalRequired, Client, GraphQLError, GraphQLResponse
from thaiyyal.files import File

SECTION = "Operate"
ORDER = 70

_SCHEMA: Final = "{ _service { sdl } }"
_errors_shown_max: Final = 20
"""The most errors to print, because one field can fail for 500 executions. The JSON has all of them."""


def _checked_key(context: click.Context, parameter: click.Parameter, key: str | None) -> str | None:
    if key is not None:
        try:
            check_key(key)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
    return key


@click.command()
@click.argument("document", required=False, shell_complete=complete_file_path)
@click.option("--document-id", metavar="ID", help="Run a trusted document (see `access documents`).")
@click.option("--operation", metavar="NAME", help="Operation to run, if the document has several.")
@click.option(
    "--input",
    "--variable",
    "-i",
    "pairs",
    metavar="NAME=VALUE|NAME=@FILE|@FILE",
    multiple=True,
    callback=parse_pairs,
    help="A variable, parsed as JSON if valid and otherwise as text. NAME=@FILE reads it from a file, "
    "@FILE reads an object of variables, and @@ is a literal @.",
)
@click.option(
    "--file",
    "files",
    metavar="NAME=PATH",
    multiple=True,
    callback=parse_files,
    help="A variable that is a file, such as an image or a PDF.",
)
@click.option(
    "--key",
    metavar="TEXT",
    callback=_checked_key,
    help="Idempotency key. Repeating it does not start a second execution.",
)
@click.option(
    "--after", metavar="CURSOR", help="Resume a subscription after the message with this extensions.cursor."
)
@click.option("--schema", is_flag=True, help="Print the node's schema.")
@strong_option
@why_option
@node_option
@json_option
def command(
    document: str | None,
    document_id: str | None,
    operation: str | None,
    pairs: InputPairs | None,
    files: dict[str, File],
    key: str | None,
    after: str | None,
    schema: bool,
    addresses: list[str],
    as_json: bool,
) -> int:
    if (document is not None) + (document_id is not None) + schema != 1:
        raise click.UsageError("give exactly one of a document, --document-id ID and --schema")
    if schema:
        _print_schema(addresses, as_json=as_json)
        return exits.OK
    source, text = ("document", None) if document is None else _source_and_text(document)
    known = None if text is None else find_operation(text, operation)
    variables = _variables(pairs or InputPairs(), files, known)
    is_subscription = after is not None if known is None else known.kind == "subscription"
    if after is not None and not (is_subscription and after.isascii() and after.isprintable()):
        raise click.UsageError(
            "--after requires a subscription, and takes the extensions.cursor of a message"
        )

    async def follow(client: Client) -> int:
        status = exits.OK
        messages = client.subscribe(
            text, variables, document_id=document_id, operation=operation, after=after
        )
        async for message in messages:
            print_json_line(message.raw)
            status = _print_errors(message, source, exits.NOT_OK) or status
        return status

    async def execute(client: Client) -> int:
        try:
            response = await client.graphql(
                text, variables, document_id=document_id, operation=operation, idempotency_key=key
            )
        except GraphQLError as error:
            if text is None and _requires_subscription(error):
                return await follow(client)
            raise
        print_json(response.raw)
        return _print_errors(response, source, exits.NOT_OK)

    try:
        return call_node(addresses, follow if is_subscription else execute)
    except GraphQLError as error:
        (print_json_line if is_subscription else print_json)(error.response.raw)
        return _print_errors(error.response, source, exits.REFUSED)


def _requires_subscription(error: GraphQLError) -> bool:
    """Return whether the node says that the document is a subscription, which a document id does not reveal."""
    return not error.path and "text/event-stream" in error.detail + error.what_to_do


def _print_schema(addresses: list[str], *, as_json: bool) -> None:
    sdl = call_node(addresses, lambda client: client.graphql(_SCHEMA)).data_or_raise()["_service"]["sdl"]
    if as_json:
        print_json({"sdl": sdl})
    else:
        click.echo(sdl.rstrip("\n").encode())  # Always UTF-8, because it is meant for a file.


def _source_and_text(given: str) -> tuple[str, str]:
    """Return the document's name for error messages, and its text.

    An argument with a brace is taken as text, because every document has one and file names rarely do.
    """
    if "{" in given and not os.path.isfile(given):
        return "document", given
    if not given.strip():
        raise click.UsageError("the document is empty")
    path = given if os.path.exists(given) else given.removeprefix("@")
    if path != "-" and not os.path.exists(path):
        raise exits.Stop(
            f"there is no file {path}; an inline document needs braces, and an ID needs --document-id",
            exits.USAGE,
        )
    return path, read_document(path).text


def _variables(pairs: InputPairs, files: dict[str, File], known: Operation | None) -> dict[str, Any]:
    """Build the variables. Those declared as String or ID keep their original text, as in `order=4711`."""
    if (twice := next((name for name in files if name in pairs), None)) is not None:
        raise click.UsageError(f"{twice!r} is given with both --input and --file")
    texts = frozenset() if known is None else known.text_variables
    typed = {name: text for name, text in pairs.texts.items() if name in texts and pairs[name] is not None}
    return {**pairs, **typed, **files}


def _print_errors(response: GraphQLResponse, source: str, status: int) -> int:
    """Print errors with their locations, grouped by advice. Return the exit status, which is `status` on failure."""
    failed = [error for error in response.errors if not isinstance(error, ApprovalRequired)]
    by_advice: dict[str, list[GraphQLError]] = {}
    for error in failed[:_errors_shown_max]:
        by_advice.setdefault(error.what_to_do.replace("in `operationName`", "by --operation"), []).append(
            error
        )
    for advice, errors in by_advice.items():
        for line in [*(line for error in errors for line in _lines(error, source)), advice]:
            if line:
                click.echo(with_node(one_line(line)), err=True)
    if len(failed) > _errors_shown_max:
        click.echo(f"… and {len(failed) - _errors_shown_max} more errors in the response", err=True)
    for error in response.errors:
        if isinstance(error, ApprovalRequired):
            print_pending_approval(error, before=f"{_error_location(error, source)}: ")
            click.echo(with_node(next_steps_text(error)), err=True)
    return status if failed else exits.WAITS if response.errors else exits.OK


def _lines(error: GraphQLError, source: str) -> list[str]:
    more = [
        ": ".join(filter(None, (problem.get("path"), problem.get("message"))))
        for problem in error.problems
        if str(problem.get("message")) not in error.detail
    ]
    return [
        f"{_error_location(error, source)}: {error.detail} ({error.code})",
        *(f"  {line}" for line in more),
    ]


def _error_location(error: GraphQLError, source: str) -> str:
    """Format an error's location, such as `failed.graphql:3:5: executions.nodes[0].logs`."""
    at = "".join(f":{line}:{column}" for line, column in error.locations[:1])
    return f"{source}{at}: {_path_text(error.path)}" if error.path else f"{source}{at}"


def _path_text(path: Sequence[str | int]) -> str:
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path).removeprefix(".")
