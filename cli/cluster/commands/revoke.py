"""Immediately cut off a node that is compromised or was stolen.

All other nodes close their connections to it and reject its certificate. Its tasks are handled as if it had died. The
gossip keys and the cluster's CA are then rotated, because the node knows them.

\b
Example:
  thaiyyal-node cluster revoke hostB:7411
"""

from __future__ import annotations

import click

from cli.cluster.member_output import find_member, state_text, vote_text
from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.ui.output import note, print_json

PARENT = "cluster"


@click.command()
@click.argument("name", metavar="NODE")
@yes_option
@change_request_options
@node_option
@json_option
def command(name: str, yes: bool, addresses: list[str], as_json: bool) -> None:
    members = call_node(addresses, lambda client: client.cluster.members())
    found = find_member(members, name)
    if found is not None:
        name = found.id
        confirm(
            f"Permanently revoke {found.id} at {found.address} ({vote_text(found)}, {state_text(found)})?",
            yes,
        )
    with_consent(
        lambda given: call_node(
            addresses, lambda client: client.cluster.revoke(name, reduce_fault_tolerance=given)
        ),
        yes,
    )
    if as_json:
        print_json({"revoked": name})
    else:
        note(f"{name} is revoked, and its keys are being rotated: thaiyyal-node cluster certificates list")
