"""Wait for the reply to an earlier update.

The output and the exit status are those of `executions update`. This command never sends an update.

\b
Example:
  thaiyyal-node executions update-result account/c1 change_plan --key order-17
"""

from __future__ import annotations

from typing import Any

import click

from cli.common.options import json_option, node_option
from cli.common.read_options import why_option
from cli.executions.messages import print_update_reply, timeout_option
from thaiyyal.client import Client

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.argument("name")
@click.option("--key", metavar="TEXT", required=True, help="The idempotency key of the update.")
@timeout_option
@why_option
@node_option
@json_option
def command(
    execution_id: str, name: str, key: str, timeout_s: float | None, addresses: list[str], as_json: bool
) -> None:
    async def fetch(client: Client, wait_s: float) -> Any:
        return await client.update_result(execution_id, name, key, timeout_s=wait_s)

    print_update_reply(addresses, execution_id, name, key, fetch, timeout_s=timeout_s, as_json=as_json)
