"""Pause or resume the dispatch of tasks to a node.

Use `cluster members` to list the nodes.
"""

from __future__ import annotations

from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.executions.batch_changes import by_option, reason_option
from cli.ui.output import print_json
lazy from cli.ui.consoles import out_console

PARENT = "cluster"

command = CommandGroup()


@command.command("pause")
@click.argument("name", metavar="NODE")
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def pause_command(name: str, reason: str, by: str, addresses: list[str], as_json: bool) -> None:
    """Stop sending new tasks to a node.

    Running tasks continue, and the node keeps its role as leader or voter.

    \b
    Example:
      thaiyyal-node cluster workers pause ID --reason "disk check"
    """
    member = call_node(addresses, lambda client: client.cluster.pause(name, reason=reason, by=by))
    _show_worker(member, as_json=as_json)


@command.command("resume")
@click.argument("name", metavar="NODE")
@change_request_options
@node_option
@json_option
def resume_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Resume sending tasks to a paused node.

    \b
    Example:
      thaiyyal-node cluster workers resume ID
    """
    _show_worker(call_node(addresses, lambda client: client.cluster.pause(name, on=False)), as_json=as_json)


def _show_worker(member: Any, *, as_json: bool) -> None:
    if as_json:
        print_json(dict(member.raw))
        return
    out_console().print(member.id, "paused" if member.paused else member.status)
