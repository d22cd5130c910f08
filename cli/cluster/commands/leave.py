"""Make the node at --node leave the cluster permanently.

The node drains, gives up its membership and exits. Its data directory cannot be reused. To return, it must join as a
new node.

\b
Example:
  thaiyyal-node cluster leave --node hostB:7410
"""

from __future__ import annotations

import click

from cli.cluster.member_output import is_regional_voter
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.ui.output import note, print_json
from thaiyyal.api.cluster import Cluster, Member
from thaiyyal.client import Client

PARENT = "cluster"


@click.command()
@yes_option
@change_request_options
@node_option
@json_option
def command(yes: bool, addresses: list[str], as_json: bool) -> None:
    if len(addresses) > 1:
        raise click.UsageError("this command acts on one node; give its API address with --node HOST:PORT")

    async def request(client: Client) -> tuple[Cluster, tuple[Member, ...]]:
        return await client.cluster.view(), await client.cluster.members()

    cluster, members = call_node(addresses, request)
    here = next((member for member in members if member.id == cluster.served_by), None)
    who = f"{cluster.served_by}{f' at {here.address}' if here is not None else ''}"
    if len(members) == 1:
        raise exits.Stop(
            f"{who} is the only member, so it cannot leave; stop the process instead",
            exits.REFUSED,
        )
    confirm(f"Permanently remove {who} from the cluster?", yes)
    left = with_consent(
        lambda given: call_node(addresses, lambda client: client.cluster.leave(reduce_fault_tolerance=given)),
        yes,
    )
    if as_json:
        print_json({"leaving": left})
    else:
        note(f"{left} is leaving: it drains, and then its process exits")
        if is_regional_voter(here):
            note("it stays a voter until the cluster can survive a region loss without it; `thaiyyal-node status` "
                 "shows whether you must start another node")  # fmt: skip
