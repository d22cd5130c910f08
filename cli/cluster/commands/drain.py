"""Stop sending new tasks to a node.

Its running tasks finish, and its leadership moves to another node. A voter keeps its vote, so that you can restart it.
NODE is an id, an id prefix or an address (see `cluster members`).

Use --within if the node will be shut down after a known time. Tasks that it has not started return to the queue. Pure
and read steps that would not finish in time move to other nodes immediately, without using up a retry. A running write
is never interrupted. The vote moves too, if another node can take it.

\b
Example:
  thaiyyal-node cluster drain hostB:7411 --wait
"""

from __future__ import annotations

import asyncio
import time
from typing import Final

import click

from cli.cluster.member_output import is_regional_voter, vote_text
from cli.common import exits
from cli.common.approval_options import change_request_options_with, current_approval_settings
from cli.common.consent import with_consent
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, json_option, node_option, yes_option
from cli.ui.output import note, print_json
from cli.ui.text import one_line, range_text
from node.system.addresses import is_loopback, parse_address
from thaiyyal.api.cluster import Member
from thaiyyal.client import Client

PARENT = "cluster"

# The polling interval for --wait.
_poll_s: Final = 0.5
_within_s_max: Final = 86_400.0


@click.command()
@click.argument("name", metavar="NODE")
@click.option("--off", is_flag=True, help="Cancel the drain, so that the node gets tasks again.")
@click.option(
    "--within", "within_s", type=DurationParam(), help="Time until the node shuts down, such as 25s."
)
@click.option(
    "--give-up-vote", is_flag=True, help="Move the node's vote to another node, as before a removal."
)
@yes_option
@change_request_options_with(
    "Wait until the node can be stopped. If this needs approval, wait for that first."
)
@click.option(
    "--timeout", "timeout_s", type=click.FloatRange(min=0, min_open=True), default=600.0, show_default=True,
    help="With --wait: maximum seconds to wait.",
)  # fmt: skip
@node_option
@json_option
def command(
    name: str,
    off: bool,
    within_s: float | None,
    give_up_vote: bool,
    yes: bool,
    timeout_s: float,
    addresses: list[str],
    as_json: bool,
) -> None:
    if off and (within_s is not None or give_up_vote):
        option = "--give-up-vote" if within_s is None else "--within"
        raise click.UsageError(f"{option} starts a drain and --off cancels one; give only one of them")
    if within_s is not None and within_s > _within_s_max:
        raise click.BadParameter(
            "the maximum is one day; for a longer time, omit the option", param_hint="--within"
        )
    wait = current_approval_settings().wait and not off

    async def request(client: Client, has_consent: bool) -> Member:
        member = await client.cluster.drain(
            name, on=not off, within_s=within_s, give_up_vote=give_up_vote, reduce_fault_tolerance=has_consent
        )
        return await _wait_drained(client, member, timeout_s) if wait else member

    member = with_consent(lambda given: call_node(addresses, lambda client: request(client, given)), yes)
    if as_json:
        print_json(dict(member.raw))
    elif off:
        note(f"{member.id} at {member.address} gets tasks again")
    elif member.drained:
        note(
            f"{member.id} at {member.address} is drained; stop it, and cancel the drain with --off after a "
            f"restart. Or remove it{leave_command_hint(member)}"
        )
    elif member.shutdown_at is not None:
        note(f"{member.id} at {member.address} is draining until {member.shutdown_at}: {_running(member)}; tasks that "
             "cannot finish by then move to other nodes, except writes that have started")  # fmt: skip
    else:
        note(f"{member.id} at {member.address} is draining: {_running(member)}; to cancel: "
             f"thaiyyal-node cluster drain {member.id} --off")  # fmt: skip
    if not as_json and not off and _has_useful_detail(member):
        note(one_line(member.detail))


def _has_useful_detail(member: Member) -> bool:
    """Return whether `detail` says what the drain means for the regions, or why the cluster still needs the voter."""
    return is_regional_voter(member) or member.needed_for_majority


def _running(member: Member) -> str:
    empty = member.drain_eta
    expected = "" if empty is None else f" (expected to be empty {range_text(empty.earliest, empty.latest)})"
    return f"{member.running} tasks run{expected}"


def leave_command_hint(member: Member) -> str:
    """Return the `leave` command for a node, noting that it must run on that host if the API is on loopback."""
    api = member.api_address
    is_elsewhere = is_loopback(parse_address(api)[0]) and not is_loopback(parse_address(member.address)[0])
    option = "" if api == "127.0.0.1:7410" else f" --node {api}"
    return f"{', on that host' if is_elsewhere else ''}: thaiyyal-node cluster leave{option}"


async def _wait_drained(client: Client, member: Member, timeout_s: float) -> Member:
    deadline = time.monotonic() + timeout_s
    reported, detail = None, ""
    while not member.drained:
        if not member.draining:
            raise exits.Stop(f"the drain of {member.id} was cancelled", exits.NOT_OK)
        state = member.running, vote_text(member), member.drain_eta is None
        if state != reported:
            note(f"{member.id}: {_running(member)}, {vote_text(member)}")
            reported = state
        if _has_useful_detail(member) and member.detail != detail:
            detail = member.detail
            note(one_line(detail))
        if time.monotonic() >= deadline:
            raise exits.Stop(
                f"{member.id} is not drained after {timeout_s:g} s: {member.running} tasks are running, and it is a "
                f"{vote_text(member)}. {member.detail or 'The drain continues.'}",
                exits.NOT_OK,
            )
        await asyncio.sleep(_poll_s)
        members = {found.id: found for found in await client.cluster.members()}
        if member.id not in members:
            raise exits.Stop(f"{member.id} is no longer a member", exits.NOT_OK)
        member = members[member.id]
    return member
