"""Follow the values that an execution emits, until it ends.

Each value of ctx.emit is one line of JSON. With --json, each line is an event with its step and its offset.

\b
Example:
  thaiyyal-node executions stream ID
"""

from __future__ import annotations

import asyncio
from dataclasses import asdict

import click

from cli.common.options import json_option, node_option
from cli.common.read_options import open_client, why_option
from cli.ui.output import note, print_json_line

PARENT = "executions"


@click.command()
@click.argument("execution_id", metavar="ID")
@click.option("--offset", metavar="OFFSET", help="Resume after the event with this offset.")
@why_option
@node_option
@json_option
def command(execution_id: str, offset: str | None, addresses: list[str], as_json: bool) -> None:
    async def work() -> None:
        async with open_client(addresses) as client:
            async for event in client.stream(execution_id, offset=offset):
                if as_json:
                    print_json_line(asdict(event))
                elif event.kind == "value":
                    print_json_line(event.value)
                elif event.kind == "reset":
                    step = event.step + "".join(f"[{index}]" for index in event.path)
                    note(f"step {step} has started again, so its earlier values are obsolete")
                else:
                    note(f"warning: values may be missing. {event.message}")

    asyncio.run(work())
