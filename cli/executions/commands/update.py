"""Change a running code workflow through an update handler.

The command waits for the result, and prints it as JSON. The exit status is 4 if the handler rejects the update or
fails, and 1 after --timeout. In place of an ID, WORKFLOW/KEY names an execution by its business key.
`thaiyyal-node workflows show WORKFLOW` lists the handlers.

\b
Examples:
  thaiyyal-node executions update account/c1 change_plan --payload '"pro"'
  thaiyyal-node executions update cart/ada add --payload 7 --start -i user=ada
"""

from __future__ import annotations

from typing import Any

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.options import InputPairs, json_option, node_option
from cli.common.read_options import why_option
from cli.executions.messages import Message, payload_option, print_update_reply, start_options, timeout_option
from thaiyyal.client import Client, new_idempotency_key

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.argument("name")
@payload_option
@click.option("--key", metavar="TEXT", help="Idempotency key. Repeating it prints the first update's reply.")
@start_options("update")
@timeout_option
@click.option("--no-wait", is_flag=True, help="Return once the update is durable, without its reply.")
@change_request_options
@why_option
@node_option
@json_option
def command(
    execution_id: str,
    name: str,
    payload: str,
    key: str | None,
    start: bool,
    pairs: InputPairs | None,
    timeout_s: float | None,
    no_wait: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    message, key = (
        Message(execution_id, name, payload, start=start, pairs=pairs),
        key or new_idempotency_key(),
    )
    if no_wait and timeout_s is not None:
        raise click.UsageError("--no-wait cannot be used with --timeout")

    async def send(client: Client, wait_s: float) -> Any:
        arguments = await message.arguments(client)
        return await client.update(execution_id, name, **arguments, key=key, timeout_s=wait_s)

    print_update_reply(
        addresses,
        execution_id,
        name,
        key,
        send,
        timeout_s=0 if no_wait else timeout_s,
        as_json=as_json,
        pending_status=exits.OK if no_wait else exits.NOT_OK,
    )
