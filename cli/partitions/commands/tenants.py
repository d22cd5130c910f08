"""Show where tenants live, and move them between partitions."""

from __future__ import annotations

import time
from typing import Final

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.partitions.output import move_text
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import one_line
from thaiyyal._transport.paging import iterate_pages
from thaiyyal.api.partitions import Tenant
from thaiyyal.client import Client

SECTION = "Administer"
ORDER = 15

_progress_every_s: Final = 5.0

command = CommandGroup()


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List the tenants that live outside the partition `default`, or are moving.

    \b
    Example:
      thaiyyal-node tenants list
    """

    async def request(client: Client) -> list[Tenant]:
        return [each async for each in iterate_pages(client.tenants.list)]

    tenants = call_node(addresses, request)
    if as_json:
        print_json([dict(each.raw) for each in tenants])
    elif not tenants:
        note("every tenant lives in the partition `default`")
    else:
        rows = [(each.tenant, each.partition, move_text(each) if each.is_moving else "") for each in tenants]
        print_table(("TENANT", "PARTITION", "MOVE"), rows, whole=("TENANT",))


@command.command("show")
@click.argument("tenant")
@node_option
@json_option
def show_command(tenant: str, addresses: list[str], as_json: bool) -> None:
    """Show a tenant's partition, and its running or latest move.

    \b
    Example:
      thaiyyal-node tenants show shop-eu
    """
    found = call_node(addresses, lambda client: client.tenants.get(tenant))
    if as_json:
        print_json(dict(found.raw))
    else:
        click.echo(_describe(found))


@command.command("move")
@click.argument("tenant")
@click.option(
    "--to", "target", metavar="PARTITION", required=True, help="The partition to move the tenant to."
)
@change_request_options
@node_option
@json_option
def move_command(tenant: str, target: str, addresses: list[str], as_json: bool) -> None:
    """Move a tenant to another partition while it runs, and wait for the end.

    The tenant's requests wait during a short pause, and do not fail. If you interrupt this command, the move continues.
    TENANT can be a name that is not used yet, so that a new tenant starts in that partition.

    \b
    Example:
      thaiyyal-node tenants move shop-eu --to eu
    """
    has_started = False

    async def request(client: Client) -> Tenant:
        nonlocal has_started
        started = await client.tenants.move(tenant, to=target)
        has_started = started.is_moving
        return await _follow(client, started)

    try:
        found = call_node(addresses, request)
    except KeyboardInterrupt:
        if has_started:
            note(f"the move continues; to abandon it: thaiyyal-node tenants cancel-move {tenant}")
        raise
    if has_started:
        _report(found, as_json=as_json)
    else:
        report_result(f"{tenant} already lives in the partition {target}", dict(found.raw), as_json=as_json)
    if found.partition != target:
        raise SystemExit(exits.NOT_OK)


@command.command("cancel-move")
@click.argument("tenant")
@change_request_options
@node_option
@json_option
def cancel_move_command(tenant: str, addresses: list[str], as_json: bool) -> None:
    """Abandon a tenant's move. A move that has already paused the tenant still completes.

    \b
    Example:
      thaiyyal-node tenants cancel-move shop-eu
    """

    async def request(client: Client) -> Tenant:
        return await _follow(client, await client.tenants.cancel_move(tenant))

    _report(call_node(addresses, request), as_json=as_json)


@command.command("recover")
@click.argument("tenant")
@yes_option
@change_request_options
@node_option
@json_option
def recover_command(tenant: str, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Resume a paused tenant in its old partition, because the target of its move is permanently lost.

    No step is repeated. If the target returns, it deletes its copy.

    \b
    Example:
      thaiyyal-node tenants recover shop-eu
    """
    confirm(f"Give up the move of {tenant}, and resume the tenant in its old partition?", yes)
    _report(call_node(addresses, lambda client: client.tenants.recover(tenant)), as_json=as_json)


async def _follow(client: Client, tenant: Tenant) -> Tenant:
    """Print the progress of a move until it has ended."""
    phase, printed_at, latest = "", 0.0, tenant
    async for latest in client.tenants.follow(tenant):
        move, now = latest.move, time.monotonic()
        if move and latest.is_moving and (move.phase != phase or now - printed_at >= _progress_every_s):
            phase, printed_at = move.phase, now
            note(one_line(move_text(latest)))
    return latest


def _describe(tenant: Tenant) -> str:
    text = f"{tenant.tenant} lives in the partition {tenant.partition}"
    return one_line(f"{text} ({move_text(tenant)})" if tenant.move else text)


def _report(tenant: Tenant, *, as_json: bool) -> None:
    report_result(_describe(tenant), dict(tenant.raw), as_json=as_json)
