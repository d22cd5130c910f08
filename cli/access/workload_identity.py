"""The `access identity` commands: show the workload identity issuer, rotate its keys, export its documents."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Any, Final
from urllib.parse import unquote

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.ui.output import note, print_json, print_table
from cli.ui.text import one_line

_FOLDER: Final = ".well-known"
_STATUS: Final = {"next": "published, signs next", "signs": "signs", "old": "published, no longer signs"}

identity = CommandGroup(help="Manage the issuer and keys of workload identities for steps.")


@identity.command("show")
@click.argument("step", metavar="[WORKFLOW/STEP]", required=False)
@node_option
@json_option
def show_command(step: str | None, addresses: list[str], as_json: bool) -> None:
    """Show the issuer and its keys, or a step's workload identity.

    Name the step as policies do: WORKFLOW/STEP. The output is the identity that other services should trust.

    \b
    Examples:
      thaiyyal-node access identity show
      thaiyyal-node access identity show refund/pay_out
    """
    if step is None:
        _show(call_node(addresses, lambda client: client.access.identity()), as_json)
        return
    workflow, _, step_id = step.rpartition("/")
    if not workflow or not step_id:
        raise click.UsageError(f"{step!r} is not WORKFLOW/STEP, such as refund/pay_out")
    found = call_node(
        addresses, lambda client: client.access.identity(workflow=workflow, step=unquote(step_id))
    )
    if as_json:
        print_json(dict(found))
    else:
        click.echo(one_line(found["name"]))


@identity.command("export")
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path))
@node_option
@json_option
def export_command(directory: Path, addresses: list[str], as_json: bool) -> None:
    """Write the issuer's public documents to DIRECTORY/.well-known.

    Serve them from a bucket or web server when a cloud provider cannot reach a node, and set --identity-issuer to that
    URL. Run this command every hour and upload the files, because a new key starts signing one day after it is
    published.

    \b
    Example:
      thaiyyal-node access identity export public/
    """
    found = call_node(addresses, lambda client: client.access.identity(documents=True))
    folder = directory / _FOLDER
    files = {folder / PurePosixPath(path).name: text for path, text in found["documents"].items()}
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for path, text in files.items():
            # A concurrent reader still sees the complete old file.
            temporary = path.with_name(f"{path.name}.new")
            temporary.write_text(text, encoding="utf-8")
            os.replace(temporary, path)
    except OSError as error:
        raise exits.Stop(f"{error.filename} cannot be written: {error.strerror}", exits.NOT_OK) from None
    if as_json:
        print_json({"issuer": found["issuer"], "files": [str(path) for path in files]})
        return
    for path in files:
        click.echo(path)
    if found["issuer_node"]:
        note(
            f"these documents name a node as the issuer ({one_line(found['issuer'])}). To serve them from a bucket, "
            "start the voters with --identity-issuer and the bucket's URL, and export again"
        )
    else:
        note(
            f"serve them at {one_line(found['issuer']).rstrip('/')}/{_FOLDER}/, "
            "with the content type application/json for the JSON files"
        )


@identity.command("rotate")
@click.option(
    "--now", "at_once", is_flag=True, help="Revoke all current keys immediately, such as after a leak."
)
@yes_option
@change_request_options
@node_option
@json_option
def rotate_command(at_once: bool, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Publish a new key, which starts signing one day later.

    Identity tokens stay valid during the change. Keys are also rotated automatically.

    \b
    Example:
      thaiyyal-node access identity rotate
    """
    if at_once:
        confirm(
            "Existing identity tokens become invalid now. Services that have a copy of the old keys reject new tokens "
            "until that copy is replaced. Continue?",
            yes,
        )
    _show(call_node(addresses, lambda client: client.access.rotate_identity(immediately=at_once)), as_json)
    if at_once and not as_json:
        note(
            "replace all copies of the keys and the CA now; export them with: thaiyyal-node access identity export"
        )


def _show(found: Mapping[str, Any], as_json: bool) -> None:
    if as_json:
        print_json(dict(found))
        return
    click.echo(f"issuer  {one_line(found['issuer'])}")
    click.echo(f"names   spiffe://{one_line(found['trust_domain'])}/TENANT/WORKFLOW/STEP")
    print_table(
        ("KEY", "STATUS", "SINCE", "UNTIL"),
        [
            (key["id"], _STATUS.get(key["status"], key["status"]), _time(key["since"]), _time(key["until"]))
            for key in found["keys"]
        ],
        drops=("SINCE",),
    )
    if found["issuer_node"]:
        note("the issuer is the URL of one node; to change it, start the voters with --identity-issuer URL")


def _time(moment: str | None) -> str:
    return "next rotation" if moment is None else f"{moment[:16].replace('T', ' ')} UTC"
