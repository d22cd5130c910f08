"""Send a signal to the step that waits for it.

The signal is durable when the command returns. In place of an ID, WORKFLOW/KEY names an execution by its business key.

For an approval, send '{"approved": true}' or '{"approved": false}', or '{"choice": "voucher"}' if it has choices. Add
its form fields and an optional "comment" to the same object. The answer is recorded under your login, as with
`approvals answer`.

An approval in a loop needs --path unless only its first iteration is waiting, so a repeated command cannot decide the
next item. `thaiyyal-node why ID` shows the command for each waiting iteration.

\b
Examples:
  thaiyyal-node executions signal ID paid --payload '{"amount": 20}'
  thaiyyal-node executions signal order/4711 paid --start -i customer=ada
"""

from __future__ import annotations

import click

from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import InputPairs, json_option, node_option
from cli.common.read_options import why_option
from cli.executions.forks import iteration_option
from cli.executions.messages import Message, start_options
from cli.ui.output import note, print_json
from cli.ui.statuses import status_text
from thaiyyal.client import Client, Execution
lazy from cli.ui.consoles import out_console

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.argument("name")
@click.option("--payload", metavar="JSON|@FILE", default="null", help="Value that the step receives.")
@click.option("--key", metavar="TEXT", help="Idempotency key. Repeating it does not send a second signal.")
@iteration_option("The loop iteration that receives the signal. It must be waiting.")
@click.option(
    "--step", metavar="STEP", help="The step that receives the signal. With --path, approval:STEP implies it."
)
@start_options("signal")
@change_request_options
@why_option
@node_option
@json_option
def command(
    execution_id: str,
    name: str,
    payload: str,
    key: str | None,
    path: tuple[int, ...] | None,
    step: str | None,
    start: bool,
    pairs: InputPairs | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    message = Message(execution_id, name, payload, start=start, pairs=pairs)
    if path and not step:
        if not name.startswith("approval:"):
            raise click.UsageError("--path needs --step, unless the signal is named approval:STEP")
        step = name.removeprefix("approval:")

    async def request(client: Client) -> Execution:
        arguments = await message.arguments(client)
        return await client.signal(execution_id, name, **arguments, key=key, step=step, path=path or ())

    execution = call_node(addresses, request)
    if as_json:
        print_json(execution.raw)
        return
    out_console().print(execution.id, status_text(execution.status))
    signal = execution.raw.get("signal")
    if signal is None:  # --start and a repeated signal by key omit this field.
        return
    # The delivery may be about to decide a race, which ends the other waits.
    verb = "was also waiting" if signal["taken"] and name not in signal["waits"] else "now waits"
    waits = f"; the execution {verb} for {', '.join(signal['waits'])}" if signal["waits"] else ""
    note(
        f"delivered to the waiting step{waits}"
        if signal["taken"]
        else f"stored until a step waits for it{waits}"
    )
