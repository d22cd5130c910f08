"""Manage the catalogues that templates come from.

A catalogue is a folder on this disk, in a Git repository, or at an HTTP URL. Add one with `add NAME SOURCE --key FILE`,
or prepare your own with `seal FOLDER`. `templates list` covers all catalogues.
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
from cli.ui.output import age_text, note, one_line, print_json, print_table, report_result, size_text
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
    "--key", "key_file", metavar="KEY.pub", help="The SSH key that signs it. Only a folder may lack one."
)
@click.option(
    "--ref", metavar="TAG|COMMIT", help="Of a Git repository; a branch will do too.  [default: HEAD]"
)
@click.option("--connection", metavar="NAME", help="A connection of type http that has the login.")
@click.option("--cluster", is_flag=True, help="For all tenants; needs an admin of the cluster.")
@click.option(
    "--every", type=DurationParam(days_max=30), help="Between two looks for a new state.  [default: 1h]"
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
    """
    if every is not None and every < 60:
        raise click.BadParameter("it is a minute at least", param_hint="--every")
    key = None if key_file is None else read_key_or_signature(key_file, public_key_text)
    files = None
    if Path(source).is_dir():
        from cli.templates.catalogue_folders import files_to_send

        files, source = files_to_send(Path(source)), one_line(str(Path(source).resolve()))
    elif not source.lower().startswith(("http://", "https://")):
        text = "there is no such folder, and an address begins with https:// or http://, also one of Git"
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
        note(f"see them: thaiyyal-node templates list --catalogue {name}")


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List catalogues, with the reason for any rejected update."""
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
    heads = ("NAME", "OF", "TEMPLATES", "NUMBER", "STATE", "CHECKED", "SIGNER", "SOURCE")
    print_table(heads, rows, drops=("SOURCE", "SIGNER", "OF"))
    for each in found:
        if each.problem:
            click.echo(f"{each.name} stays as it was: {one_line(each.problem)}")
        if each.left_out:
            note(
                f"why {each.left_out} of {each.name} are left out: thaiyyal-node templates catalogues show {each.name}"
            )


@command.command("show")
@click.argument("name")
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show a catalogue's source, key, wheels and rejected templates."""
    found = call_node(addresses, lambda client: client.catalogues.get(name))
    if as_json:
        print_json(found.raw)
        return
    rows = [
        ("catalogue", f"{found.name}, of the {found.of}"),
        ("source", found.source and f"{found.source} ({found.kind})"),
        ("ref", found.ref),
        ("commit", found.commit),
        ("connection", found.connection),
        ("key", found.signer and f"{found.signer['fingerprint']} {found.signer['comment']}"),
        ("templates", f"{found.templates}" + (f", {size_text(found.bytes)}" if found.bytes else "")),
        ("number", found.number),
        ("expired" if found.expired else "expires", found.expires_at),
        ("added", found.added_at and f"{age_text(found.added_at)}, by {found.added_by}"),
        ("taken", found.taken_at and age_text(found.taken_at)),
        ("checked", found.checked_at and age_text(found.checked_at)),
        ("refused", found.problem),
        *(("left out", each["reason"]) for each in found.invalid),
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
def remove_command(name: str, addresses: list[str]) -> None:
    """Remove a catalogue, including its pinned key and sequence number.

    Workflows that were created from it are not affected.
    """
    call_node(addresses, lambda client: client.catalogues.remove(name))
    note(f"{name} is removed; workflows that were made from it stay")


@command.command("index")
@click.argument("folder", type=_FOLDER)
@click.option(
    "--sign",
    "private_key",
    metavar="PRIVATE_KEY",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Have ssh-keygen sign it; for a key in an agent, its .pub file.",
)
@click.option(
    "--expires",
    type=DurationParam(days_max=3650),
    default="90d",
    show_default=True,
    help="After that no node takes it: seal again before.",
)
def seal_command(folder: Path, private_key: Path | None, expires: float) -> None:
    """Write the index of a catalogue folder, without a node.

    The index, catalogue.json, has the next sequence number and the SHA-256 of every file. The exit status is 1 if the
    folder contains a template that nodes will reject.
    """
    from cli.templates.catalogue_folders import write_catalogue_index
    from node.features.templates.format.index import INDEX, NAMESPACE

    indexed = write_catalogue_index(folder, private_key=private_key, expires_s=expires)
    index = indexed.catalogue
    state = f"number {index.number}, {_templates(indexed.templates)}, good until {index.expires:%Y-%m-%d %H:%M} UTC"
    note(one_line(f"{folder} is sealed{' and signed' if private_key else ''}: {state}"))
    if private_key is None:
        note(
            one_line(f"sign it: ssh-keygen -Y sign -n {NAMESPACE} -f KEY {shlex.quote(str(folder / INDEX))}")
        )
    for reason in indexed.left_out.values():
        note(f"nodes will leave out: {one_line(reason)}")
    if indexed.left_out:
        raise SystemExit(exits.NOT_OK)


def _print_catalogue(catalogue: Catalogue, *, as_json: bool) -> None:
    number = f", number {catalogue.number}" if catalogue.number else ""
    key = catalogue.signer
    signed = f"signed by {key['fingerprint']} {key['comment']}".strip() if key else "without a key"
    text = f"{catalogue.name} has {_templates(catalogue.templates)}{number}, {signed}"
    report_result(one_line(text), catalogue.raw, as_json=as_json)
    for each in () if as_json else catalogue.invalid[:_REASONS_MAX]:
        note(f"left out: {one_line(each['reason'])}")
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
