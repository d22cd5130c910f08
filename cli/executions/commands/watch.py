"""Follow an execution step by step until it ends.

If the execution restarts, the command follows its successors.
With --json, or if the output is not a terminal, the command prints one event per line.

If the connection is lost, the command retries for a minute, and continues without missing or repeating an event.

\b
Example:
  thaiyyal-node executions watch ID
"""

from __future__ import annotations

import asyncio

import click

from cli.common.options import json_option, node_option
from cli.common.read_options import open_client, why_option
from cli.executions.progress import exit_unless_completed, finish, follow
from cli.ui.execution_output import StepCount
from thaiyyal.client import Execution

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@why_option
@node_option
@json_option
def command(execution_id: str, addresses: list[str], as_json: bool) -> None:
    count = StepCount()

    async def work() -> Execution:
        async with open_client(addresses) as client:
            execution = await client.get(execution_id)
            return await follow(client, execution, count, as_json=as_json, lines=True)

    execution = asyncio.run(work())
    if as_json:
        exit_unless_completed(execution.status)
    else:
        finish(execution, count, as_json=False)
