"""Show circuit breakers, or force one open or closed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.executions.batch_changes import by_option, reason_option
from cli.ui.output import note, print_json, print_table

PARENT = "cluster"


command = CommandGroup()


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List the circuit breakers and their states.

    \b
    Example:
      thaiyyal-node cluster breakers list
    """
    _show_breakers(call_node(addresses, lambda client: client.breakers()), as_json=as_json)


@command.command("force")
@click.argument("breaker_id", metavar="ID")
@click.argument("state", type=click.Choice(["open", "closed", "auto"]))
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def force_command(
    breaker_id: str, state: str, reason: str, by: str, addresses: list[str], as_json: bool
) -> None:
    """Force a breaker open or closed, or return it to `auto`.

    \b
    Example:
      thaiyyal-node cluster breakers force ID closed --reason "service is back"
    """
    found = call_node(addresses, lambda client: client.force_breaker(breaker_id, state, reason=reason, by=by))
    _show_breakers(found, as_json=as_json)


def _show_breakers(breakers: Sequence[Mapping[str, Any]], *, as_json: bool) -> None:
    if as_json:
        print_json([dict(breaker) for breaker in breakers])
        return
    if not breakers:
        note("no breaker is open, forced or counting calls")
        return
    rows = [
        (
            breaker["id"],
            breaker["state"].replace("_", "-") + (" (forced)" if breaker["forced"] else ""),
            breaker["tenant"],
            breaker["step_type"],
            breaker["destination"] or "–",
            f"{breaker['failures']}/{breaker['calls']}" if breaker["calls"] else "–",
            breaker["parked"],
            breaker["until"] or "–",
            f"{breaker['by']} {breaker['reason']}".strip(),
        )
        for breaker in breakers
    ]
    columns = ("ID", "STATE", "TENANT", "TYPE", "DESTINATION", "FAILED", "HELD", "PROBE", "WHY")
    print_table(columns, rows, drops=("TENANT", "FAILED", "PROBE"))
