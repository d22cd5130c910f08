"""Cancel executions. Durable when the command returns: nothing more is started."""

from __future__ import annotations

import click

from cli.changes import change_each, ids_argument, reason_option, show_changed
from cli.held import held_options
from cli.options import json_option, node_option

SECTION = "Look at executions"
ORDER = 70


@click.command()
@ids_argument
@reason_option
@held_options
@node_option
@json_option
def command(execution_ids: tuple[str, ...], reason: str, addresses: list[str], as_json: bool) -> None:
    answers = change_each(addresses, execution_ids, lambda client, id: client.cancel(id, reason=reason))
    show_changed(answers, as_json=as_json)
