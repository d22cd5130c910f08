"""Manage the catalogues that templates come from.

A catalogue is a folder on this disk, in a Git repository, or at an HTTP URL. Add one with
`create NAME SOURCE --key FILE`, or prepare your own with `index FOLDER`. `templates list` covers all catalogues.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Final

import click

from cli.access.signing_keys import read_key_or_signature
from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, json_option, node_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import age_text, one_line, size_text
from thaiyyal.api.access.signing import public_key_text
from thaiyyal.api.templates.catalogues import Catalogue

PARENT = "templates"

command = CommandGroup()

_FOLDER: Final = click.Path(exists=True, file_okay=False, path_type=Path)
_REASONS_MAX: Final = 10  # Printed after a change. `show` lists more.


@command.command("create")
@click.argument("name")
@click.argument("source")
@click.option(
    "--key",
    "key_file",
    metavar="KEY.pub",
    help="The public SSH key that signs the catalogue. Required, except for a local folder.",
)
@click.option(
    "--ref", metavar="TAG|COMMIT", help="The tag, commit or branch of a Git repository.  [default: HEAD]"
)
@click.option("--connection", metavar="NAME", help="An http connection with the credentials for SOURCE.")
@click.option("--cluster", is_flag=True, help="Make it available to all tenants. Requires a cluster admin.")
@click.option(
    "--every", type=DurationParam(days_max=30), help="How often to check for updates.  [default: 1h]"
)
@change_request_options
@node_option
@json_option
def add_command(
    name: str,
    source: str,
    key_file: str | None,
    ref: str | None,
    connection: str | None,
    cluster: bool,
    every: float | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Add a catalogue and pin its signing key.

    SOURCE is a local folder, which this command uploads, or the URL (https://…) of a Git repository or a served folder,
    which a node fetches.

    \b
    Example:
      thaiyyal-node templates catalogues create team ./flows --key team.pub
    """
    if every is not None and every < 60:
        raise click.BadParameter("must be at least one minute", param_hint="--every")
    key = None if key_file is None else read_key_or_signature(key_file, public_key_text)
    files = None
    if Path(source).is_dir():
        from cli.templates.catalogue_folders import files_to_send

        files, source = files_to_send(Path(source)), one_line(str(Path(source).resolve()))
    elif not source.lower().startswith(("http://", "https://")):
        text = "must be an existing folder, or a URL that starts with https:// or http:// (also for Git)"
        raise click.BadParameter(text, param_hint="SOURCE")
    every_s = None if every is None else round(every)
    added = call_node(
        addresses,
        lambda client: client.catalogues.add(
            name,
            source,
            key=key,
            files=files,
            ref=ref,
            connection=connection,
            cluster=cluster,
            every_s=every_s,
        ),
    )
    _print_catalogue(added, as_json=as_json)
    if not as_json:
        note(f"list its templates: thaiyyal-node templates list --catalogue {name}")


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List catalogues, with the reason for any rejected update.

    \b
    Example:
      thaiyyal-node templates catalogues list
    """
    found = call_node(addresses, lambda client: client.catalogues.list())
    if as_json:
        print_json({"catalogues": [each.raw for each in found]})
        return
    rows = [
        (
            *(each.name, each.of, each.templates, each.number or "", _status_text(each)),
            *(
                age_text(each.checked_at) if each.checked_at else "",
                _signer(each),
                one_line(each.source or ""),
            ),
        )
        for each in found
    ]
    heads = ("NAME", "SCOPE", "TEMPLATES", "NUMBER", "STATE", "CHECKED", "SIGNER", "SOURCE")
    print_table(heads, rows, drops=("SOURCE", "SIGNER", "SCOPE"))
    for each in found:
        if each.problem:
            click.echo(f"{each.name} was not updated: {one_line(each.problem)}")
        if each.left_out:
            note(
                f"{each.name} has {_templates(each.left_out)} that failed validation: "
                f"thaiyyal-node templates catalogues show {each.name}"
            )


@command.command("show")
@click.argument("name")
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show a catalogue's source, key, wheels and rejected templates.

    \b
    Example:
      thaiyyal-node templates catalogues show team
    """
    found = call_node(addresses, lambda client: client.catalogues.get(name))
    if as_json:
        print_json(found.raw)
        return
    rows = [
        ("catalogue", f"{found.name} (scope: {found.of})"),
        ("source", found.source and f"{found.source} ({found.kind})"),
        ("ref", found.ref),
        ("commit", found.commit),
        ("connection", found.connection),
        ("key", found.signer and f"{found.signer['fingerprint']} {found.signer['comment']}"),
        ("templates", f"{found.templates}" + (f", {size_text(found.bytes)}" if found.bytes else "")),
        ("number", found.number),
        ("expired" if found.expired else "expires", found.expires_at),
        ("added", found.added_at and f"{age_text(found.added_at)}, by {found.added_by}"),
        ("updated", found.taken_at and age_text(found.taken_at)),
        ("checked", found.checked_at and age_text(found.checked_at)),
        ("problem", found.problem),
        *(("rejected", each["reason"]) for each in found.invalid),
        *(("packages", f"{each['file']} ({size_text(each['bytes'])})") for each in found.packages),
    ]
    for label, value in rows:
        if value:
            click.echo(f"{label:<12}{one_line(str(value))}")


@command.command("refresh")
@click.argument("name")
@click.argument("folder", type=_FOLDER, required=False)
@change_request_options
@node_option
@json_option
def refresh_command(name: str, folder: Path | None, addresses: list[str], as_json: bool) -> None:
    """Update a catalogue now.

    Give FOLDER for a catalogue that came from a local folder. If the update is rejected, the last valid version stays
    in use. Existing workflows do not change.

    \b
    Example:
      thaiyyal-node templates catalogues refresh team ./flows
    """
    from cli.templates.catalogue_folders import files_to_send

    files = None if folder is None else files_to_send(folder)
    _print_catalogue(
        call_node(addresses, lambda client: client.catalogues.refresh(name, files=files)), as_json=as_json
    )


@command.command("delete")
@click.argument("name")
@change_request_options
@node_option
@json_option
def remove_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Delete a catalogue, including its pinned key and sequence number.

    Workflows that were created from it are not affected.

    \b
    Example:
      thaiyyal-node templates catalogues delete team
    """
    call_node(addresses, lambda client: client.catalogues.remove(name))
    text = f"{name} is deleted; workflows that were created from it are not affected"
    report_result(text, {"deleted": name}, as_json=as_json)


@command.command("index")
@click.argument("folder", type=_FOLDER)
@click.option(
    "--sign",
    "private_key",
    metavar="PRIVATE_KEY",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Sign the index with this SSH key. For a key in an agent, give its .pub file.",
)
@click.option(
    "--expires",
    type=DurationParam(days_max=3650),
    default="90d",
    show_default=True,
    help="How long nodes accept the index. Run this command again before it expires.",
)
@json_option
def seal_command(folder: Path, private_key: Path | None, expires: float, as_json: bool) -> None:
    """Write the index of a catalogue folder, without a node.

    The index, catalogue.json, has the next sequence number and the SHA-256 of every file. The exit status is 1 if the
    folder contains a template that nodes will reject.

    \b
    Example:
      thaiyyal-node templates catalogues index flows --sign ~/.ssh/id_ed25519
    """
    from cli.templates.catalogue_folders import write_catalogue_index
    from node.features.templates.format.index import INDEX, NAMESPACE

    indexed = write_catalogue_index(folder, private_key=private_key, expires_s=expires)
    index = indexed.catalogue
    state = f"number {index.number}, {_templates(indexed.templates)}, valid until {index.expires:%Y-%m-%d %H:%M} UTC"
    result = {
        "folder": str(folder),
        "number": index.number,
        "templates": indexed.templates,
        "expires_at": f"{index.expires:%Y-%m-%dT%H:%M:%SZ}",
        "signed": private_key is not None,
        "left_out": indexed.left_out,
    }
    text = f"{folder} is indexed{' and signed' if private_key else ''}: {state}"
    report_result(one_line(text), result, as_json=as_json)
    if private_key is None:
        note(
            one_line(f"sign it: ssh-keygen -Y sign -n {NAMESPACE} -f KEY {shlex.quote(str(folder / INDEX))}")
        )
    for reason in indexed.left_out.values():
        note(f"nodes will reject: {one_line(reason)}")
    if indexed.left_out:
        raise SystemExit(exits.NOT_OK)


def _print_catalogue(catalogue: Catalogue, *, as_json: bool) -> None:
    number = f", number {catalogue.number}" if catalogue.number else ""
    key = catalogue.signer
    signed = f"signed by {key['fingerprint']} {key['comment']}".strip() if key else "unsigned"
    text = f"{catalogue.name} has {_templates(catalogue.templates)}{number}, {signed}"
    report_result(one_line(text), catalogue.raw, as_json=as_json)
    for each in () if as_json else catalogue.invalid[:_REASONS_MAX]:
        note(f"rejected: {one_line(each['reason'])}")
    if catalogue.left_out > _REASONS_MAX and not as_json:
        note(
            f"and {catalogue.left_out - _REASONS_MAX} more: thaiyyal-node templates catalogues show {catalogue.name}"
        )


def _templates(count: int) -> str:
    return f"{count:,} template{'s' * (count != 1)}"


def _status_text(catalogue: Catalogue) -> str:
    return "not renewed" if catalogue.problem else "expired" if catalogue.expired else "ok"


def _signer(catalogue: Catalogue) -> str:
    key = catalogue.signer
    return "" if key is None else one_line(f"{key['fingerprint'][:19]} {key['comment'][:40]}")
