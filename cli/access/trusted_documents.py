"""The `access documents` commands, which manage trusted GraphQL documents stored under their hash."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import InvalidDocumentFile
from cli.common.node_calls import call_node
from cli.common.options import complete_file_path, json_option, node_option
from cli.graphql.document_files import DocumentFile, read_document
from cli.ui.output import note, print_json, print_table
from cli.ui.text import age_text, one_line, size_text
from thaiyyal.api.access.control import TrustedDocument
from thaiyyal.client import ApiError, Client

_ERROR_LOCATION: Final = re.compile(r"line ([0-9]+), column ([0-9]+): (.*)", re.DOTALL)
_ID: Final = re.compile(r"(sha256:)?[0-9a-f]{64}")
_name_chars_max: Final = 200
"""The longest name that a node accepts."""

documents = CommandGroup(
    help="Manage trusted GraphQL documents.\n\nA token created with --documents-only can run only these."
)


@documents.command("set")
@click.argument("paths", metavar="FILE…", nargs=-1, required=True, shell_complete=complete_file_path)
@click.option("--dry-run", is_flag=True, help="Validate the files and print their ids without storing them.")
@change_request_options
@node_option
@json_option
def put_command(paths: tuple[str, ...], dry_run: bool, addresses: list[str], as_json: bool) -> None:
    """Store the files if all are valid, and print the id of each.

    The id is the SHA-256 of the text in UTF-8, with LF line endings, no byte-order mark and no trailing blank lines.
    For a file that is saved in this form, it matches the output of sha256sum.

    \b
    Example:
      thaiyyal-node access documents set queries/*.graphql
    """
    problems: dict[str, list[str]] = {path: [] for path in paths}
    files: list[DocumentFile] = []
    for path in problems:
        try:
            files.append(read_document(path))
        except InvalidDocumentFile as error:
            problems[path].append(error.message)

    async def work(client: Client) -> list[dict[str, Any]]:
        for file in files:
            problems[file.path] += await _validate_document(client, file)
        _exit_on_problems(problems)
        stored = []
        for file in files:
            document_id = file.id if dry_run else (await _put(client, file)).id
            stored.append({"file": file.path, "id": document_id})
            if not as_json:  # Print now: a later file may be rejected.
                click.echo(f"{document_id}  {file.path}")
        return stored

    stored = call_node(addresses, work)
    if as_json:
        print_json(stored)
    for file in files:
        if not file.is_as_saved:
            note(
                f"{file.path}: the id differs from the output of sha256sum, because it is computed from UTF-8 text "
                "with LF line endings, no byte-order mark and no trailing blank lines"
            )


async def _put(client: Client, file: DocumentFile, *, dry_run: bool = False) -> TrustedDocument:
    name = "" if file.path == "-" else Path(file.path).stem[:_name_chars_max]
    return await client.access.put_document(file.text, name=name, dry_run=dry_run)


async def _validate_document(client: Client, file: DocumentFile) -> list[str]:
    """Return the file's problems as `FILE:LINE:COLUMN: message` lines, which editors can parse.

    API errors that are not about this file are raised.
    """
    try:
        await _put(client, file, dry_run=True)
    except ApiError as refusal:
        if refusal.status not in (400, 413, 422):
            raise
        messages = [str(problem["message"]) for problem in refusal.problems] or [refusal.detail]
        return [
            f"{file.path}:{found[1]}:{found[2]}: {found[3]}"
            if (found := _ERROR_LOCATION.match(message))
            else f"{file.path}: {message}"
            for message in messages
        ]
    return []


def _exit_on_problems(problems: dict[str, list[str]]) -> None:
    lines = [line for found in problems.values() for line in found]
    if not lines:
        return
    for line in lines:
        click.echo(one_line(line), err=True)
    wrong = sum(map(bool, problems.values()))
    count = "1 problem" if len(lines) == 1 else f"{len(lines)} problems"
    raise exits.Stop(f"{count} in {wrong} of {len(problems)} files; nothing was stored", exits.NOT_OK)


@documents.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List the documents; each is named after its file.

    \b
    Example:
      thaiyyal-node access documents list
    """
    found = call_node(addresses, lambda client: client.access.documents())
    if as_json:
        print_json([{name: value for name, value in asdict(one).items() if name != "text"} for one in found])
        return
    if not found:
        note("there are no trusted documents; add one with: thaiyyal-node access documents set FILE")
        return
    print_table(
        ("ID", "NAME", "SIZE", "CREATED", "BY"),
        [
            (one.id, one.name, size_text(one.bytes), age_text(one.created_at), one.created_by)
            for one in sorted(found, key=lambda one: (one.name, one.created_at))
        ],
        drops=("BY", "SIZE", "CREATED"),
    )


@documents.command("show")
@click.argument("named", metavar="ID|FILE")
@node_option
@json_option
def show_command(named: str, addresses: list[str], as_json: bool) -> None:
    """Print the stored text of a document.

    \b
    Example:
      thaiyyal-node access documents show queries/orders.graphql
    """
    (document_id,) = _resolve_ids([named])
    document = call_node(addresses, lambda client: client.access.get_document(document_id))
    if as_json:
        print_json(asdict(document))
        return
    click.echo((document.text or "").encode(), nl=False)  # Exact bytes, so a saved copy has the same id.


@documents.command("delete")
@click.argument("named", metavar="ID|FILE…", nargs=-1, required=True)
@change_request_options
@node_option
@json_option
def delete_command(named: tuple[str, ...], addresses: list[str], as_json: bool) -> None:
    """Delete documents, given by id or by their source file.

    \b
    Example:
      thaiyyal-node access documents delete queries/orders.graphql
    """
    ids = _resolve_ids(named)

    async def work(client: Client) -> None:
        for document_id in ids:
            await client.access.delete_document(document_id)
            note(f"deleted {document_id}")

    call_node(addresses, work)
    if as_json:
        print_json({"deleted": ids})


def _resolve_ids(named: Sequence[str]) -> list[str]:
    """Return the document ids for the given ids and file names, without duplicates."""
    for word in named:
        if not _ID.fullmatch(word) and word != "-" and not os.path.exists(word):
            raise exits.Stop(
                f"{word} is neither a file nor a complete id; list the ids with: thaiyyal-node access documents list",
                exits.USAGE,
            )
    ids = (word if _ID.fullmatch(word) else read_document(word).id for word in named)
    return list(dict.fromkeys(f"sha256:{found.removeprefix('sha256:')}" for found in ids))
