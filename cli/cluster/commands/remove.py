"""Permanently remove a dead node from the cluster.

If the node is still running, drain it first (`cluster drain NODE --give-up-vote --wait`) or use `cluster leave`.

\b
Example:
  thaiyyal-node cluster remove hostB:7411
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

import click

from cli.cluster.member_output import find_member, is_regional_voter, state_text, vote_text
from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.regions.output import remarks
from cli.ui.output import note, print_json
from cli.ui.text import one_line
from thaiyyal.errors import ApiError, Unreachable

PARENT = "cluster"

_view_timeout_s: Final = 5.0


@click.command()
@click.argument("name", metavar="NODE")
@click.option(
    "--force",
    is_flag=True,
    help="Remove it even if it is running and not drained. Its running tasks are lost.",
)
@yes_option
@change_request_options
@node_option
@json_option
def command(name: str, force: bool, yes: bool, addresses: list[str], as_json: bool) -> None:
    members = call_node(addresses, lambda client: client.cluster.members())
    found = find_member(members, name)
    if found is not None:
        name = found.id
        who = f"{found.id} at {found.address} ({vote_text(found)}, {state_text(found)})"
        confirm(f"Permanently remove {who}?", yes)
    with_consent(
        lambda given: call_node(
            addresses, lambda client: client.cluster.remove(name, force=force, reduce_fault_tolerance=given)
        ),
        yes,
    )
    if as_json:
        print_json({"removed": name})
    else:
        note(f"{name} was removed, and cannot rejoin")
        if is_regional_voter(found):
            # The called node may be the one that was removed.
            with contextlib.suppress(ApiError, Unreachable, TimeoutError):
                view = call_node(
                    addresses, lambda client: asyncio.wait_for(client.regions.view(), _view_timeout_s)
                )
                note("\n".join([f"the cluster {one_line(view.verdict)}", *remarks(view)]))
