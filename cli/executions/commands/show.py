"""Show an execution, its steps and its result.

The table has the last 20 calls of a function, and up to 20 items of each step in a loop, failed ones first.

\b
Examples:
  thaiyyal-node executions show ID
  thaiyyal-node executions show ID --all
  thaiyyal-node executions show ID --wait 60 --json
"""

from __future__ import annotations

from typing import Any

import click

from cli.common import exits
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.read_options import strong_option, why_option
from cli.executions.result_files import has_references, print_save_hint, save_files
from cli.ui.execution_output import ITEMS_MAX, is_summarized, print_execution
from cli.ui.output import print_json
from cli.ui.paging import note_truncated
from thaiyyal.client import Client, Execution, WaitTimeout

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(0),
    default=0.0,
    help="Seconds to wait for the execution to end. If it restarts, its last successor is shown.",
)
@click.option(
    "--output",
    "-o",
    "save",
    metavar="DIR|FILE",
    help="Save the result's files, or a result that is too large to show, here.",
)
@click.option("--all", "shows_all", is_flag=True, help="Show every call and loop item, as --json does.")
@strong_option
@why_option
@node_option
@json_option
def command(
    execution_id: str, wait_s: float, save: str | None, shows_all: bool, addresses: list[str], as_json: bool
) -> None:
    async def request(client: Client) -> tuple[Execution, Any]:
        try:
            id = (await client.wait(execution_id, timeout_s=wait_s)).id if wait_s else execution_id
        except WaitTimeout as timeout:
            id = timeout.execution.id
        execution = await client.get(id, steps=True, inputs=True)
        return execution, await client.fetch(execution.final_output) if save is not None else None

    execution, result = call_node(addresses, request)
    if save is not None:
        if not execution.is_terminal:
            raise exits.Stop(
                f"the execution is {execution.status}; add --wait 60 to wait for its result", exits.NOT_OK
            )
        save_files(result, save, is_large=has_references(execution.final_output))
        if not as_json:
            return
    if as_json:
        print_json(execution.raw)
    else:
        print_execution(execution, steps=True, items_max=None if shows_all else ITEMS_MAX)
        print_save_hint(execution)
        if not shows_all and is_summarized(execution):
            note_truncated("add --all to see every call and loop item")
