"""Let another voter lead: NODE, or the one that is furthest."""

from __future__ import annotations

import click

from cli.held import held_options
from cli.options import json_option, node_option
from cli.output import print_json
from cli.questions import ask

SECTION = "Operate a cluster"
ORDER = 150


@click.command()
@click.argument("name", metavar="[NODE]", required=False)
@held_options
@node_option
@json_option
def command(name: str | None, addresses: list[str], as_json: bool) -> None:
    leader = ask(addresses, lambda client: client.cluster.transfer_leadership(name))
    if as_json:
        print_json({"leader_id": leader})
    else:
        click.echo(f"{leader} leads")
