"""The `access keys` commands, which manage the SSH keys that may sign workflows."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import read_bytes
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import age_text
from thaiyyal.api.access.signing import public_key_text

_FILE_BYTES_MAX = 16_384
"""The largest key or signature that a node accepts."""

keys = CommandGroup(
    help="Manage the SSH keys that sign workflows.\n\nRules refer to signers with `context.signers`."
)


def read_key_or_signature(path: str, text_of: Callable[[bytes], str]) -> str:
    """Read a public key or signature from a file, or standard input for `-`. Invalid content ends the command."""
    if "PRIVATE KEY" in path or "\n" in path:  # A file error would print the key.
        raise exits.Stop("give the path of a file, not its contents", exits.USAGE)
    try:
        return text_of(read_bytes(path, _FILE_BYTES_MAX))
    except ValueError as error:
        raise exits.Stop(f"{path}: {error}", exits.USAGE) from None


@keys.command("create")
@click.argument("name")
@click.argument("file", metavar="KEY.pub")
@change_request_options
@node_option
@json_option
def add_command(name: str, file: str, addresses: list[str], as_json: bool) -> None:
    """Add a public key for the signer NAME, who may have several.

    \b
    Example:
      thaiyyal-node access keys create ann ~/.ssh/id_ed25519.pub
    """
    text = read_key_or_signature(file, public_key_text)
    key = call_node(addresses, lambda client: client.access.add_key(name, text))
    if as_json:
        print_json(asdict(key))
        return
    click.echo(f"{key.name} {key.fingerprint}")
    note(f'require this signer in a rule with: context.signers.contains("{key.name}")')


@keys.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List the keys, with their fingerprints as ssh-keygen -l shows them.

    \b
    Example:
      thaiyyal-node access keys list
    """
    found = call_node(addresses, lambda client: client.access.keys())
    if as_json:
        print_json([asdict(key) for key in found])
        return
    if not found:
        note("there are no signing keys; add one with: thaiyyal-node access keys create NAME KEY.pub")
        return
    print_table(
        ("NAME", "FINGERPRINT", "TYPE", "COMMENT", "ADDED", "BY"),
        [
            (key.name, key.fingerprint, key.type, key.comment, age_text(key.added_at), key.added_by)
            for key in found
        ],
        drops=("BY", "ADDED", "TYPE"),
    )


@keys.command("delete")
@click.argument("name")
@click.argument("fingerprint", required=False)
@change_request_options
@node_option
@json_option
def remove_command(name: str, fingerprint: str | None, addresses: list[str], as_json: bool) -> None:
    """Delete one key, or all keys, of the signer NAME.

    Workflow versions that were signed with them stay registered.

    \b
    Example:
      thaiyyal-node access keys delete ann
    """
    call_node(addresses, lambda client: client.access.remove_key(name, fingerprint=fingerprint))
    text = f"signatures by {fingerprint or name} are no longer accepted; registered versions are not affected"
    report_result(text, {"deleted": name, "fingerprint": fingerprint}, as_json=as_json)
