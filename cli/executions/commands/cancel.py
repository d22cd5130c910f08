"""Cancel executions.

No further step starts once the command returns. An execution stays `cancelling` until its running writes have finished,
and stores their results. Use `executions terminate` to stop it immediately.

\b
Example:
  thaiyyal-node executions cancel ID --reason "duplicate order"
"""

from __future__ import annotations

import click

from cli.common.approval_options import change_request_options
from cli.common.options import json_option, node_option
from cli.executions.batch_changes import change_each, ids_argument, reason_option, show_changed
from cli.executions.write_advice import note_in_doubt

PARENT = "executions"


@click.command()
@ids_argument
@reason_option
@change_request_options
@node_option
@json_option
def command(execution_ids: tuple[str, ...], reason: str, addresses: list[str], as_json: bool) -> None:
    outcomes = change_each(addresses, execution_ids, lambda client, id: client.cancel(id, reason=reason))
    note_in_doubt(addresses, execution_ids)
    show_changed(outcomes, as_json=as_json)
