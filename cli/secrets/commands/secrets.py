"""Manage the secrets that steps read with `{{ secrets.NAME }}`."""

from __future__ import annotations

import re
import sys

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.wait_notices import waiting_for
from node.language.loading.source import SAVE_AS_UTF8

SECTION = "Build"
ORDER = 50

command = CommandGroup()


@command.command("set")
@click.argument("name")
@change_request_options
@node_option
@json_option
def set_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Create or replace a secret.

    The value is read from standard input, or from a prompt on a terminal. One trailing line break is removed.

    \b
    Examples:
      thaiyyal-node secrets set BILLING_TOKEN
      thaiyyal-node secrets set BILLING_TOKEN < token.txt
    """
    value = _read_value()
    call_node(addresses, lambda client: client.set_secret(name, value))
    report_result(f"stored; steps can read it as {{{{ secrets.{name} }}}}", {"name": name}, as_json=as_json)


def _read_value() -> str:
    """Read the secret from a prompt or standard input. An argument would appear in `ps` and the shell history."""
    if sys.stdin.isatty():
        value: str = click.prompt("Value", hide_input=True, confirmation_prompt=True, err=True)
        return value
    with waiting_for("the value on standard input"):
        data = sys.stdin.buffer.read()
    try:
        value = data.decode("utf-8-sig")  # `decode_text` would change the line endings.
    except UnicodeDecodeError:
        raise _not_text("is not valid UTF-8") from None
    # UTF-16 without a byte-order mark can be valid UTF-8, with a control character for most letters.
    if re.search(r"[\x00-\x08\x0e-\x1f]", value):
        raise _not_text("contains control characters")
    return value.removesuffix("\n").removesuffix("\r")


def _not_text(cause: str) -> exits.Stop:
    text = f"the secret {cause}: {SAVE_AS_UTF8}; encode binary data as base64 (`base64 FILE | …`)"
    return exits.Stop(text, exits.REFUSED)


@command.command("link")
@click.argument("name")
@click.argument("place")
@change_request_options
@node_option
@json_option
def link_command(name: str, place: str, addresses: list[str], as_json: bool) -> None:
    """Link a secret name to an external secret store.

    The value is fetched when a step reads it. The link replaces any secret with the same name.

    PLACE is STORE:PATH. The operator declares the stores with `start --secret-stores`.

    \b
    Examples:
      thaiyyal-node secrets link refund_db vault:database/creds/refunds
      thaiyyal-node secrets link BILLING_TOKEN 'vault:secret/billing#token'
      thaiyyal-node secrets link mail file:mail
    """
    call_node(addresses, lambda client: client.link_secret(name, place))
    text = f"linked; steps can read it as {{{{ secrets.{name} }}}} or ctx.secret({name!r})"
    report_result(text, {"name": name, "place": place}, as_json=as_json)


@command.command("unlink")
@click.argument("name")
@click.option("--force", is_flag=True, help="Revoke the secret at once, even if it is in use.")
@change_request_options
@node_option
@json_option
def unlink_command(name: str, force: bool, addresses: list[str], as_json: bool) -> None:
    """Remove a link to an external secret.

    The value stays in its store. A secret that is in use needs --force.

    \b
    Example:
      thaiyyal-node secrets unlink refund_db
    """
    call_node(addresses, lambda client: client.unlink_secret(name, force=force))
    report_result("unlinked", {"unlinked": name}, as_json=as_json)


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List secret names and linked locations. Values are never shown.

    \b
    Example:
      thaiyyal-node secrets list
    """
    found = call_node(addresses, lambda client: client.secrets())
    if as_json:
        print_json([dict(secret) for secret in found])
        return
    if not found:
        note("no secrets yet; create one with: thaiyyal-node secrets set NAME")
        return
    columns = 4 if any(secret.get("place") for secret in found) else 3
    print_table(
        ("NAME", "CREATED", "CHANGED", "PLACE")[:columns],
        [(s["name"], s["created_at"], s["changed_at"], s.get("place") or "kept")[:columns] for s in found],
        whole=("NAME", "PLACE"),
    )


@command.command("delete")
@click.argument("name")
@click.option("--force", is_flag=True, help="Revoke the secret at once, even if it is in use.")
@change_request_options
@node_option
@json_option
def delete_command(name: str, force: bool, addresses: list[str], as_json: bool) -> None:
    """Delete a secret that is not in use.

    To revoke a leaked secret at once, add --force. Its dependents fail until you set a new value.

    \b
    Example:
      thaiyyal-node secrets delete BILLING_TOKEN
    """
    call_node(addresses, lambda client: client.delete_secret(name, force=force))
    report_result("deleted", {"deleted": name}, as_json=as_json)
