"""Registered workflows: `register FILE`, `list`, `show ID`."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import asdict
from typing import Any

import click

from cli import exits
from cli.data_way import way_lines, way_warnings
from cli.files import file_bytes_max, read_bytes, read_workflow_file, tell_warnings
from cli.held import held_options
from cli.hints import again
from cli.options import Group, json_option, node_option, workflow_files
from cli.output import age_text, note, one_line, out_console, print_json, print_table, shown
from cli.questions import ask
from cli.signing_keys import read_checked
from thaiyyal.client import ApiError, Workflow
from thaiyyal.marks import Way
from thaiyyal.signing import check_no_key, signature_text
from workflow.source import SourceInvalid, decode_text, read_source

SECTION = "Run workflows"
ORDER = 40

command = Group()


@command.command("register")
@click.argument("file", metavar="WORKFLOW.json", shell_complete=workflow_files)
@click.option(
    "--id", "workflow_id", help="Its id; without it, made from the name or the payload's workflow_id."
)
@click.option("--name", default="", help="For people.")
@click.option("--description", default="")
@click.option(
    "--signature",
    "signatures",
    metavar="FILE.sig",
    multiple=True,
    help="As ssh-keygen -Y sign -n thaiyyal-workflow writes it; the id is the file's workflow_id. May be repeated.",
)
@held_options
@node_option
@json_option
def register_command(
    file: str,
    workflow_id: str | None,
    name: str,
    description: str,
    signatures: tuple[str, ...],
    addresses: list[str],
    as_json: bool,
) -> None:
    """Register a workflow file; equal content keeps its version."""
    texts = [read_checked(path, signature_text) for path in signatures]
    content = _signed_file(file) if signatures else _json_of(file)
    if workflow_id is None and not name and file != "-":
        name = _name_of(file)
    try:
        workflow = ask(
            addresses,
            lambda client: client.register_workflow(
                content, workflow_id=workflow_id, name=name, description=description, signatures=texts
            ),
        )
    except ApiError as refusal:
        if refusal.code == "missing_field":  # a name in other letters than those of ids, or none
            refusal.what_to_do = "Add --id ID"
        if signatures and file.lower().endswith(".json") and "the signed file: line " in refusal.detail:
            read_workflow_file(file)  # the node does not know that it is meant as JSON, and may speak of YAML
        for index, path in enumerate(signatures):
            refusal.detail = refusal.detail.replace(f"signatures[{index}]", path)
        refusal.problems = [each for each in refusal.problems if not each["path"].startswith("signatures[")]
        raise
    if as_json:
        print_json(_workflow_object(workflow))
        return
    out_console().print(f"{workflow.id} version {workflow.version}{_signed_text(workflow)}")
    note(f"run it with: thaiyyal-node run --id {workflow.id}")


def _json_of(file: str) -> str:
    source = read_workflow_file(file)
    tell_warnings(file, source)
    return source.json


def _signed_file(file: str) -> bytes:
    """Its very bytes. The node says what is wrong with them, after it has looked whether they are what was signed."""
    content = read_bytes(file, file_bytes_max)
    try:
        check_no_key(content)
    except ValueError as error:
        raise exits.Stop(f"{file}: {error}", exits.USAGE) from None
    if not content:
        raise exits.Stop(f"{file}: it is empty", exits.NOT_OK)
    with suppress(SourceInvalid):
        tell_warnings(file, read_source(decode_text(content)))
    return content


def _signed_text(workflow: Workflow) -> str:
    return f", signed by {' and '.join(workflow.signers)}" if workflow.signers else ""


def _name_of(file: str) -> str:
    return re.sub(r"\.(json|ya?ml)$", "", file.rsplit("/", 1)[-1], flags=re.IGNORECASE)


@command.command("list")
@click.option("--limit", type=click.IntRange(1, 500), default=100, show_default=True)
@click.option("--cursor", help="Continue a list; the page before printed it.")
@node_option
@json_option
def list_command(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """List the newest version of each registered workflow."""
    workflows, more = ask(addresses, lambda client: client.list_workflows(limit=limit, cursor=cursor))
    if as_json:
        print_json({"workflows": [_workflow_object(item) for item in workflows], "cursor": more})
        return
    if not workflows:
        note("no workflows are registered; register one with: thaiyyal-node workflows register WORKFLOW.json")
        return
    print_table(
        ("ID", "VERSION", "STEPS", "REGISTERED", "NAME"),
        [
            (item.id, item.version, item.steps_total, age_text(item.created_at), item.name)
            for item in workflows
        ],
    )
    if more:
        note(f"more: {again('--cursor', more)}")


@command.command("show")
@click.argument("workflow_id", metavar="ID")
@click.option("--version", type=click.IntRange(1), help="The newest by default.")
@click.option(
    "--data", is_flag=True, help="Print the way of each class of data instead, and where it leaves."
)
@node_option
@json_option
def show_command(
    workflow_id: str, version: int | None, data: bool, addresses: list[str], as_json: bool
) -> None:
    """Show a registered workflow and print its payload."""
    if data:
        _print_way(
            ask(addresses, lambda client: client.marks.way(workflow_id, version=version)), as_json=as_json
        )
        return
    workflow = ask(addresses, lambda client: client.get_workflow(workflow_id, version=version))
    if as_json:
        print_json({**_workflow_object(workflow), "workflow": workflow.payload})
        return
    note(
        f"{workflow.id} version {workflow.version}, registered {age_text(workflow.created_at)}"
        f"{_signed_text(workflow)}  {workflow.name}"
    )
    print_json(workflow.payload)


def _print_way(way: Way, *, as_json: bool) -> None:
    if as_json:
        print_json(asdict(way))
        return
    if way.classes or way.subjects:
        note(f"{way.workflow} version {way.version}")
        for line in way_lines(way):
            out_console().print(shown(line.replace("\n", " ")))
    else:
        note(
            f"nothing is marked in {way.workflow} version {way.version}; see: thaiyyal-node data mark --help"
        )
    for text in way_warnings(way):
        note(f"warning: {one_line(text)}")


def _workflow_object(workflow: Workflow) -> dict[str, Any]:
    document = asdict(workflow)
    del document["payload"]
    return document
