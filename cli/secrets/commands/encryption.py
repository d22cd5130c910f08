"""Manage the keys for secrets, encrypted payloads and signed links."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table

PARENT = "cluster"

command = CommandGroup()


@command.command("create-key")
@json_option
def new_key_command(as_json: bool) -> None:
    """Generate and print a new master key, without contacting a node.

    \b
    Example:
      (umask 077; set -C
       thaiyyal-node cluster encryption create-key > master.key)
    """
    from node.identity.master_keys import KEY_BYTES, new_key_text

    key = new_key_text(secrets.token_bytes(KEY_BYTES))
    if as_json:
        print_json({"master_key": key})
    else:
        click.echo(key)


@command.command("status")
@node_option
@json_option
def status_command(addresses: list[str], as_json: bool) -> None:
    """Show which master keys the node has, and which are still needed.

    \b
    Example:
      thaiyyal-node cluster encryption status
    """
    _show(call_node(addresses, lambda client: client.cluster.encryption()), as_json=as_json)


@command.command("rewrap")
@change_request_options
@node_option
@json_option
def rewrap_command(addresses: list[str], as_json: bool) -> None:
    """Re-encrypt data keys and secrets with the newest master key.

    Afterwards, the older master keys are no longer needed. If the command is interrupted, run it again to continue.

    \b
    Example:
      thaiyyal-node cluster encryption rewrap
    """
    found = call_node(addresses, lambda client: client.cluster.rewrap_keys())
    _show(found, as_json=as_json)
    if not as_json:
        note(f"{found['rewrapped']} re-encrypted")


@command.command("rotate-data-key")
@click.option("--tenant", help="Tenant whose key to rotate.  [default: your own]")
@change_request_options
@node_option
@json_option
def new_data_key_command(tenant: str | None, addresses: list[str], as_json: bool) -> None:
    """Rotate a tenant's data key.

    New values are encrypted with the new key. Existing values stay readable.

    \b
    Example:
      thaiyyal-node cluster encryption rotate-data-key --tenant shop
    """
    _show(call_node(addresses, lambda client: client.cluster.rotate_data_key(tenant)), as_json=as_json)


@command.command("rotate-link-key")
@change_request_options
@node_option
@json_option
def new_link_key_command(addresses: list[str], as_json: bool) -> None:
    """Rotate the key for signed links.

    All existing links that steps created with `link(…)` stop working.

    \b
    Example:
      thaiyyal-node cluster encryption rotate-link-key
    """
    _show(call_node(addresses, lambda client: client.cluster.rotate_link_key()), as_json=as_json)


def _show(found: Mapping[str, Any], *, as_json: bool) -> None:
    if as_json:
        print_json(dict(found))
        return
    masters, in_use = found["master_keys"], found["in_use"]
    rows = [
        (
            key,
            "current" if key == found["master_key"] else "older" if key in masters else "MISSING HERE",
            in_use.get(key, 0),
            "" if in_use.get(key) or key == found["master_key"] else "no longer needed",
        )
        for key in dict.fromkeys([*masters, *in_use])
    ]
    print_table(("MASTER KEY", "STATE", "ENCRYPTS", ""), rows)
    tenants = ", ".join(f"{name} ({count})" for name, count in sorted(found["tenants"].items()))
    note(f"tenants with encrypted values (number of data keys): {tenants or 'none'}")
