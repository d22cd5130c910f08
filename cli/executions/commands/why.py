"""Explain why an execution is waiting or has failed, and what you can do about it.

The output also lists denied access, in-doubt writes, and the writes that a retry would send with their
idempotency keys.

\b
Example:
  thaiyyal-node why ID
"""

from __future__ import annotations

import click

from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.read_options import why_option
from cli.debugging.paused_steps import BREAKPOINT, breakpoint_pause_text
from cli.executions.write_advice import write_lines
from cli.ui.hints import with_node
from cli.ui.output import print_json
from cli.ui.statuses import status_text
from cli.ui.text import heartbeat_text, one_line, strip_control_chars
from thaiyyal.models import parse_writes
lazy from cli.ui.consoles import out_console

SECTION = "Everyday commands"
ORDER = 90


@click.command()
@click.argument("execution_id", metavar="ID")
@why_option
@node_option
@json_option
def command(execution_id: str, addresses: list[str], as_json: bool) -> None:
    why = call_node(addresses, lambda client: client.why(execution_id))
    if as_json:
        print_json(dict(why))
        return
    out_console().print(why["execution_id"], status_text(why["status"]))
    click.echo(strip_control_chars(why["text"]))
    if why["to_change"]:
        click.echo(f"  to change it: {with_node(why['to_change'])}")
    for reason in why["reasons"]:
        if reason["code"] == BREAKPOINT:
            click.echo(one_line(breakpoint_pause_text(reason)))
            continue
        step = reason["step"] + "".join(f"[{index}]" for index in reason["path"])
        click.echo(f"{step}: {strip_control_chars(reason['text'])} ({reason['code']})")
        if heartbeat := reason.get("heartbeat"):
            click.echo(f"  {one_line(heartbeat_text(heartbeat['at'], heartbeat['details']))}")
        if reason["to_change"] and (reason["code"] != "in_doubt" or reason["to_change"] != why["to_change"]):
            click.echo(f"  to change it: {with_node(reason['to_change'])}")
        if (dead_letter_id := reason["detail"].get("dead_letter")) and reason["detail"].get(
            "resolvable", True
        ):
            click.echo(
                with_node(
                    f"  or supply its result: thaiyyal-node dead-letters resolve {dead_letter_id} --value JSON"
                )
            )
    if why["more"]:
        click.echo(f"and {why['more']} more")
    verb = "retry" if why["status"] == "failed" else "retry or redrive"
    for line in write_lines(
        parse_writes(why), why["execution_id"], verb=verb, has_more=why.get("more_writes", False)
    ):
        click.echo(line)
    if any(reason["code"] == BREAKPOINT for reason in why["reasons"]):
        click.echo(
            with_node(
                f"to inspect, continue, skip or fork it: thaiyyal-node debug inspect {why['execution_id']}"
            )
        )
        click.echo(with_node(f"to resume it: thaiyyal-node debug breakpoints continue {why['execution_id']}"))
    for refusal in why.get("refused", ()):
        click.echo(f"refused: {one_line(refusal['text'])}")
        # Suggested rule text has user content, so it must not be rewritten as a command.
        to_change = one_line(refusal["to_change"])
        click.echo(f"  to change it: {with_node(to_change) if refusal['rules'] else to_change}")
