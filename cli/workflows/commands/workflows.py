"""Register, inspect, release, roll back and sync workflows."""

from __future__ import annotations

import re
import shlex
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import click

from cli.access.signing_keys import read_key_or_signature
from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import GENERIC_NAME, file_bytes_max, read_bytes, read_workflow_file
from cli.common.node_calls import call_node
from cli.common.node_labels import on_option, with_node_labels
from cli.common.options import (
    complete_file_path,
    confirm,
    cursor_option,
    json_option,
    node_option,
    parse_workflow_ref,
    yes_option,
)
from cli.common.read_options import strong_option
from cli.templates import origins
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.paging import note_next_page
from cli.ui.text import age_text, one_line, strip_control_chars
from cli.workflows import releases
from cli.workflows.data_flow import data_flow_lines, data_flow_warnings
from cli.workflows.definition_files import code_of, normalized_tree, payload_tree
from cli.workflows.diff_and_merge import diff_command, merge_command, with_resolved_packages
from cli.workflows.findings import SourceFile
from cli.workflows.folder_files import declared_id
from cli.workflows.folder_sync import export_command
from cli.workflows.migrations import migrate_command, migrations_command
from cli.workflows.release_output import compatibility_lines, label_lines, release_lines, use_lines
from node.language.loading.source import SourceInvalid, WorkflowSource, decode_text, read_source
from node.language.versions.difference import diff_definitions
from thaiyyal._transport.decoding import encode
from thaiyyal.api.access.signing import reject_private_key, signature_text
from thaiyyal.api.privacy.classification import DataFlow
from thaiyyal.api.workflows.releases import VersionUsage
from thaiyyal.client import ApiError, Client, ClientError, Workflow
lazy from cli.ui.consoles import out_console

SECTION = "Build"
ORDER = 10

command = CommandGroup(commands=releases.COMMANDS)
for each in (diff_command, merge_command, export_command):
    command.add_command(each)
command.add_command(migrate_command)
command.add_command(migrations_command)


@command.command("register")
@click.argument("file", metavar="WORKFLOW.json", shell_complete=complete_file_path)
@click.option(
    "--id",
    "workflow_id",
    help="The workflow's ID. By default it is derived from --name, or else from the file name, and must match the "
    "workflow_id in the file, if there is one.",
)
@click.option("--name", default="", help="A display name for the workflow.")
@click.option("--description", default="", help="A description of the workflow.")
@click.option(
    "--signature",
    "signatures",
    metavar="FILE.sig",
    multiple=True,
    help="A signature of the file, made with `ssh-keygen -Y sign -n thaiyyal-workflow`. The workflow is then "
    "registered under the file's workflow_id. Can be repeated.",
)
@click.option("--stage", "hold", is_flag=True, help="Register the version without making it live.")
@on_option
@releases.reason_option
@releases.force_option
@change_request_options
@node_option
@json_option
def register_command(
    file: str,
    workflow_id: str | None,
    name: str,
    description: str,
    signatures: tuple[str, ...],
    hold: bool,
    on: dict[str, str],
    reason: str,
    force: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Register a workflow file and make it live.

    Registering an equivalent definition does not create a new version.

    \b
    Example:
      thaiyyal-node workflows register order.json
      thaiyyal-node workflows register order.json --id order --stage
    """
    if on and signatures:
        raise click.UsageError(
            "--on would invalidate the signature; set `policy.labels` in the file, and sign it again"
        )
    texts = [read_key_or_signature(path, signature_text) for path in signatures]
    signed = _signed_file(file) if signatures else b""
    origin = SourceFile(Path(file), _signed_source(signed) if signed else read_workflow_file(file))
    content = signed or with_node_labels(origin.source.json, on)
    if workflow_id is None and not name and file != "-":
        name = _name_of(file)

    async def work(client: Client) -> Workflow:
        is_generic = workflow_id is None and name.lower() == GENERIC_NAME and not declared_id(origin.source)
        if is_generic and isinstance(content, str):
            await _refuse_generic_name(client, file, content)
        return await client.register_workflow(
            content,
            workflow_id=workflow_id,
            name=name,
            description=description,
            signatures=texts,
            stage=hold,
            reason=reason,
            check_callers=not force,
        )

    try:
        workflow = call_node(addresses, work)
    except ApiError as refusal:
        if refusal.code == "missing_field":  # No id can be derived from the name.
            refusal.what_to_do = "Add --id ID"
        if any(each.get("code") == "id_mismatch" for each in refusal.problems):
            refusal.what_to_do = f"Add --id {shlex.quote(declared_id(origin.source))} to use the file's ID"
        if signatures and file.lower().endswith(".json") and "the signed file: line " in refusal.detail:
            # Gives a JSON error. The node does not know the format and may report a YAML one.
            read_workflow_file(file)
        for index, path in enumerate(signatures):
            refusal.detail = refusal.detail.replace(f"signatures[{index}]", path)
        refusal.problems = [each for each in refusal.problems if not each["path"].startswith("signatures[")]
        if any(each["path"] == "file" for each in refusal.problems):
            refusal.detail = f"{file}: {refusal.detail}"
        else:
            origin.locate_refusal(refusal)
        raise
    origin.print_warnings(workflow.warnings)
    if as_json:
        print_json(_workflow_object(workflow))
        return
    out_console().print(f"{workflow.id} version {workflow.version}{_signed_text(workflow)}")
    if pins := workflow.packages:
        note(one_line("packages: " + ", ".join(f"{package}=={version}" for package, version in pins.items())))
    for line in compatibility_lines(workflow.compatibility) if workflow.compatibility is not None else ():
        note(line)
    if (
        on
        and workflow.live_version == workflow.version
        and call_node(addresses, partial(_lacks_nodes, workflow))
    ):
        labels = ",".join([f"{label}={value}" for label, value in on.items()])
        note(
            f"warning: no node can run this version, so its executions will wait; start a node with --labels {labels}"
        )
    note(_next_step_hint(workflow))


async def _refuse_generic_name(client: Client, file: str, content: str) -> None:
    """End the command if a file named `workflow.json` would replace a workflow that may come from another folder."""
    with suppress(ApiError):  # The workflow is new, or the caller may not read it.
        live = await client.get_workflow(GENERIC_NAME)
        tree = await with_resolved_packages(client, normalized_tree(file, content))
        if diff_definitions(payload_tree(live.payload), tree):
            raise exits.Stop(
                f"{file} has no workflow_id, so it would replace the registered workflow {GENERIC_NAME!r}. Add "
                f"--id {GENERIC_NAME} to replace it, or another ID for a workflow of its own",
                exits.NOT_OK,
            )


async def _lacks_nodes(workflow: Workflow, client: Client) -> bool:
    with suppress(ClientError):  # Registration succeeded, even if the caller may not read the workflow.
        needed = (await client.releases.usage(workflow.id)).node_labels
        return any(workflow.version in each.versions and not each.nodes for each in needed)
    return False


def _next_step_hint(workflow: Workflow) -> str:
    name = f"{workflow.id}@{workflow.version}"
    if workflow.live_version == workflow.version:
        return f"run it with: thaiyyal-node run --id {workflow.id}"
    if workflow.releasing_version == workflow.version:
        return f"its canary release is in progress; see: thaiyyal-node workflows labels {workflow.id}"
    live = f"live stays at version {workflow.live_version}" if workflow.live_version else "no version is live"
    return (
        f"{'this version was rolled back' if workflow.rolled_back else 'staged'}: {live}\n"
        f"try it:      thaiyyal-node run --id {name}\n"
        f"release it:  thaiyyal-node workflows release {name}"
    )


def _signed_source(content: bytes) -> WorkflowSource:
    """Parse a signed file, only to find the lines of problems. The node reports any syntax error."""
    try:
        return read_source(decode_text(content))
    except SourceInvalid:
        return WorkflowSource("{}", "{}", {})


def _signed_file(file: str) -> bytes:
    """Return the file's exact bytes. The node verifies the signature first, and then reports any syntax error."""
    content = read_bytes(file, file_bytes_max)
    try:
        reject_private_key(content)
    except ValueError as error:
        raise exits.Stop(f"{file}: {error}", exits.USAGE) from None
    if not content:
        raise exits.Stop(f"{file}: the file is empty", exits.NOT_OK)
    return content


def _signed_text(workflow: Workflow) -> str:
    return f", signed by {' and '.join(workflow.signers)}" if workflow.signers else ""


def _name_of(file: str) -> str:
    return re.sub(r"\.(json|ya?ml)$", "", file.rsplit("/", 1)[-1], flags=re.IGNORECASE)


@command.command("list")
@click.option(
    "--limit",
    type=click.IntRange(1, 500),
    default=100,
    show_default=True,
    help="The maximum number of workflows.",
)
@cursor_option
@strong_option
@node_option
@json_option
def list_command(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """List workflows with their live version, or their newest if none is live.

    \b
    Example:
      thaiyyal-node workflows list
    """
    workflows, more = call_node(addresses, lambda client: client.list_workflows(limit=limit, cursor=cursor))
    note_next_page(more)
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
    for item in workflows:
        if item.releasing_version is not None:
            note(f"{item.id}@{item.releasing_version} is being released")
        elif item.live_version is None:
            note(f"{item.id} has no live version")
    listed = {item.id for item in workflows}
    for made in call_node(addresses, origins.gather):
        if made["state"] == "withdrawn" and made["id"] in listed:
            note(one_line(f"{made['id']} is {origins.state_text(made)}"))


@command.command("show")
@click.argument("workflow_id", metavar="ID[@VERSION]")
@click.option("--version", type=click.IntRange(1), help="The version to show. Defaults to the live version.")
@click.option(
    "--data",
    is_flag=True,
    help="Show how each class of data flows through the workflow, and where it is sent.",
)
@strong_option
@node_option
@json_option
def show_command(
    workflow_id: str, version: int | None, data: bool, addresses: list[str], as_json: bool
) -> None:
    """Show a workflow's definition, labels and required nodes.

    For a code workflow, this prints its handlers and its source. With --json, it prints the generated definition too.

    \b
    Example:
      thaiyyal-node workflows show order
      thaiyyal-node workflows show order@3 --json
    """
    id, pin = parse_workflow_ref(workflow_id, version)

    async def fetch_data_flow(client: Client) -> DataFlow:
        number = (await client.get_workflow(id, version=pin)).version if isinstance(pin, str) else pin
        return await client.classification.data_flow(id, version=number)

    async def fetch_details(client: Client) -> tuple[Workflow, list[str], VersionUsage]:
        workflow = await client.get_workflow(id, version=pin)
        labels, use = await client.releases.labels(id), await client.releases.usage(id)
        lines = label_lines(labels) + (release_lines(labels.running) if labels.running else [])
        if workflow.version == (workflow.live_version or workflow.newest_version):
            lines += await origins.origin_lines(client, id, workflow.payload)
        return workflow, lines, use

    if data:
        _print_data_flow(call_node(addresses, fetch_data_flow), as_json=as_json)
        return
    workflow, lines, use = call_node(addresses, fetch_details)
    if as_json:
        print_json({**_workflow_object(workflow), "use": encode(use), "workflow": workflow.payload})
        return
    note(
        f"{workflow.id} version {workflow.version}, registered {age_text(workflow.created_at)}"
        f"{_signed_text(workflow)}{', rolled back' * workflow.rolled_back}  {one_line(workflow.name)}"
    )
    for line in lines + use_lines(use):
        note(line)
    if not (code := code_of(workflow.payload)):
        print_json(workflow.payload)
        return
    note(one_line(f"packages: {', '.join(map('=='.join, workflow.packages.items()))}"))
    for name, handler in workflow.payload.get("types", {}).get("handlers", {}).items():
        about = f"  {handler['description'].partition('\n')[0]}" if handler.get("description") else ""
        click.echo(one_line(f"{handler['kind']} {name}({handler.get('parameter', '')}){about}"), err=True)
    for name, text in code.items():
        click.echo("\n".join(map(strip_control_chars, [f"# {one_line(name)}", *text.splitlines()])))


@command.command("delete")
@click.argument("workflow_id", metavar="ID")
@click.option("--force", is_flag=True, help="Delete it even if it is in use. Running executions continue.")
@yes_option
@change_request_options
@node_option
@json_option
def delete_command(workflow_id: str, force: bool, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Delete a workflow with all its versions and labels.

    A workflow that a trigger, another workflow or an unfinished execution uses needs --force.

    \b
    Example:
      thaiyyal-node workflows delete order --yes
    """
    confirm(
        f"Delete {one_line(workflow_id)} with all its versions?",
        yes,
    )
    call_node(addresses, lambda client: client.delete_workflow(workflow_id, force=force))
    report_result(f"{workflow_id} is deleted", {"id": workflow_id, "deleted": True}, as_json=as_json)


def _print_data_flow(flow: DataFlow, *, as_json: bool) -> None:
    if as_json:
        print_json(encode(flow))
        return
    if flow.classes or flow.subjects:
        note(f"{flow.workflow} version {flow.version}")
        for line in data_flow_lines(flow):
            out_console().print(strip_control_chars(line.replace("\n", " ")))
    else:
        note(
            f"{flow.workflow} version {flow.version} has no classified data; see: thaiyyal-node privacy classify --help"
        )
    for text in data_flow_warnings(flow):
        note(f"warning: {one_line(text)}")


def _workflow_object(workflow: Workflow) -> dict[str, Any]:
    document: dict[str, Any] = encode(workflow)
    del document["workflow"]
    if not workflow.warnings:
        del document["warnings"]
    return document
