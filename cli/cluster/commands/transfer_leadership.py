"""Transfer leadership to NODE, or to the most up-to-date voter.

\b
Examples:
  thaiyyal-node cluster transfer-leadership hostB:7411
  thaiyyal-node cluster transfer-leadership --partition eu
"""

from __future__ import annotations

import click

from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option, partition_option
from cli.ui.output import print_json

PARENT = "cluster"


@click.command()
@click.argument("name", metavar="[NODE]", required=False)
@partition_option("Change the leader of this partition instead of `default`.")
@change_request_options
@node_option
@json_option
def command(name: str | None, partition: str | None, addresses: list[str], as_json: bool) -> None:
    leader = call_node(
        addresses, lambda client: client.cluster.transfer_leadership(name, partition=partition)
    )
    if as_json:
        print_json({"leader_id": leader})
    else:
        click.echo(f"{leader} leads")
