"""Read the state of a code workflow through a query handler.

The result is printed as JSON. The execution may be sleeping or have ended. In place of an ID, WORKFLOW/KEY names an
execution by its business key. `thaiyyal-node workflows show WORKFLOW` lists the handlers.

\b
Example:
  thaiyyal-node executions query subscription/c1 plan
"""

from __future__ import annotations

from typing import Any

import click

from cli.common.options import json_option, node_option
from cli.common.read_options import why_option
from cli.executions.messages import Message, call_handler, payload_option
from cli.ui.output import print_json
from thaiyyal.client import Client

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.argument("name")
@payload_option
@why_option
@node_option
@json_option
def command(execution_id: str, name: str, payload: str, addresses: list[str], as_json: bool) -> None:
    message = Message(execution_id, name, payload)

    async def request(client: Client) -> Any:
        return await client.query(execution_id, name, **await message.arguments(client))

    result = call_handler(addresses, request)
    print_json({"result": result} if as_json else result)
