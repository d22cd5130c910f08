"""List, pause or resume task queues."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.executions.batch_changes import by_option, reason_option
from cli.ui.output import print_json, print_table

PARENT = "cluster"

command = CommandGroup()


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List queues with their waiting tasks, workers and pause status.

    \b
    Example:
      thaiyyal-node cluster queues list
    """
    _show_queues(call_node(addresses, lambda client: client.queues()), as_json=as_json)


@command.command("pause")
@click.argument("name")
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def pause_command(name: str, reason: str, by: str, addresses: list[str], as_json: bool) -> None:
    """Stop dispatching a queue's tasks. Running tasks continue.

    \b
    Example:
      thaiyyal-node cluster queues pause mail --reason maintenance
    """
    queues = call_node(addresses, lambda client: client.pause_queue(name, reason=reason, by=by))
    _show_queues(queues, as_json=as_json)


@command.command("resume")
@click.argument("name")
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def resume_command(name: str, reason: str, by: str, addresses: list[str], as_json: bool) -> None:
    """Resume dispatching the tasks of a paused queue.

    \b
    Example:
      thaiyyal-node cluster queues resume mail
    """
    queues = call_node(addresses, lambda client: client.pause_queue(name, on=False, reason=reason, by=by))
    _show_queues(queues, as_json=as_json)


def _waiting(queue: Mapping[str, Any]) -> int | str:
    only = [f"{count} for {region}" for region, count in queue.get("waiting_by_region", {}).items()]
    return f"{queue['waiting']} ({', '.join(only)})" if only else int(queue["waiting"])


def _show_queues(queues: Sequence[Mapping[str, Any]], *, as_json: bool) -> None:
    if as_json:
        print_json([dict(queue) for queue in queues])
        return
    rows = [
        (
            queue["name"],
            _waiting(queue),
            queue["workers"],
            queue["slots"],
            f"{queue['paused_since']} {queue['paused_by']} {queue['reason']}".strip()
            if queue["paused"]
            else "",
        )
        for queue in queues
    ]
    print_table(("QUEUE", "WAITING", "WORKERS", "SLOTS", "PAUSED"), rows)
