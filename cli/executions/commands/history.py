"""Show everything that happened to an execution.

\b
Example:
  thaiyyal-node executions history ID
"""

from __future__ import annotations

import click

from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.read_options import strong_option, why_option
from cli.ui.event_output import event_detail_text, event_line, event_object
from cli.ui.output import print_json, print_table
from thaiyyal.client import Event
lazy from cli.ui.consoles import out_console

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@strong_option
@why_option
@node_option
@json_option
def command(execution_id: str, addresses: list[str], as_json: bool) -> None:
    events = call_node(addresses, lambda client: client.history(execution_id))
    if as_json:
        print_json([event_object(event) for event in events])
    elif out_console().is_terminal:
        print_table(
            ("SEQ", "TIME", "EVENT", "STEP", "ATTEMPT", ""),
            [
                (
                    event.seq,
                    event.time,
                    event.type,
                    _step(event),
                    event.attempt or "",
                    event_detail_text(event),
                )
                for event in events
            ],
        )
    else:
        for event in events:
            click.echo(event_line(event))


def _step(event: Event) -> str:
    return (event.step or "") + "".join(f"[{index}]" for index in event.path)
