"""Secrets that steps read by `{{ secrets.NAME }}`: `set NAME`, `list`, `delete NAME`."""

from __future__ import annotations

import sys

import click

from cli import exits
from cli.held import held_options
from cli.options import Group, json_option, node_option
from cli.output import note, print_json, print_table
from cli.questions import ask

SECTION = "Run workflows"
ORDER = 60

command = Group()


@command.command("set")
@click.argument("name")
@held_options
@node_option
def set_command(name: str, addresses: list[str]) -> None:
    """Keep a secret, or replace it. Its value is read from standard input, or asked for on a terminal.

    \b
      thaiyyal-node secret set BILLING_TOKEN
      thaiyyal-node secret set BILLING_TOKEN < token.txt

    One line break at the end does not count.
    """
    value = _value()
    ask(addresses, lambda client: client.set_secret(name, value))
    note(f"kept: steps read it by {{{{ secrets.{name} }}}}")


def _value() -> str:
    """Never an argument: others could read it in the list of processes and in the shell's history."""
    if sys.stdin.isatty():
        value: str = click.prompt("Value", hide_input=True, confirmation_prompt=True, err=True)
        return value
    try:
        value = sys.stdin.buffer.read().decode()
    except UnicodeDecodeError:
        raise exits.Stop(
            "the secret is no text in UTF-8; keep other bytes as base64 (`base64 FILE | …`)", exits.REFUSED
        ) from None
    return value.removesuffix("\n").removesuffix("\r")


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """Show the names of secrets; nothing shows their values."""
    found = ask(addresses, lambda client: client.secrets())
    if as_json:
        print_json([dict(secret) for secret in found])
        return
    if not found:
        note("no secrets yet; keep one with: thaiyyal-node secret set NAME")
        return
    print_table(
        ("NAME", "CREATED", "CHANGED"),
        [(s["name"], s["created_at"], s["changed_at"]) for s in found],
        whole=("NAME",),
    )


@command.command("delete")
@click.argument("name")
@held_options
@node_option
def delete_command(name: str, addresses: list[str]) -> None:
    """Forget a secret. Steps that read it fail from then on."""
    ask(addresses, lambda client: client.delete_secret(name))
    note("deleted")
