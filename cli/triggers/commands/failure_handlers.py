"""Manage the workflow that starts when an execution fails.

The default failure handler applies to the top-level executions of workflows without `policy.on_failure`.
"""

from __future__ import annotations

from dataclasses import asdict

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.paging import note_truncated

PARENT = "workflows"

command = CommandGroup()


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """Show the default failure handler, and list the failures whose handler cannot start.

    \b
    Example:
      thaiyyal-node workflows failure-handlers list
    """
    found = call_node(addresses, lambda client: client.failure_handler.get())
    if found.truncated:
        note_truncated(f"only the oldest {len(found.unhandled)} unhandled failures are shown")
    if as_json:
        print_json(asdict(found))
        return
    click.echo(f"default failure handler: {found.workflow or 'none'}")
    if found.unhandled:
        rows = [(each.execution_id, each.handler, each.problem) for each in found.unhandled]
        print_table(("FAILED EXECUTION", "HANDLER", "PROBLEM"), rows)
        note(f"failures that wait for their handler: {found.pending}; each is retried for a day")
    if found.given_up:
        note(f"failures whose handler never started: {found.given_up}, most recently {found.last_given_up}")


@command.command("set")
@click.argument("workflow")
@change_request_options
@node_option
@json_option
def set_command(workflow: str, addresses: list[str], as_json: bool) -> None:
    """Make WORKFLOW the default failure handler. Append @VERSION or @LABEL to pin it.

    \b
    Example:
      thaiyyal-node workflows failure-handlers set alert
    """
    found = call_node(addresses, lambda client: client.failure_handler.put(workflow))
    report_result(f"the default failure handler is {workflow}", asdict(found), as_json=as_json)


@command.command("delete")
@change_request_options
@node_option
@json_option
def delete_command(addresses: list[str], as_json: bool) -> None:
    """Remove the default failure handler.

    \b
    Example:
      thaiyyal-node workflows failure-handlers delete
    """
    call_node(addresses, lambda client: client.failure_handler.delete())
    report_result("removed the default failure handler", {"workflow": None}, as_json=as_json)
