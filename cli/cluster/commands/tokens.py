"""Create, list or revoke the tokens that let nodes join."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, json_option, node_option
from cli.server.region_options import read_region
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import age_text
from node.identity.sites import NO_SITE, Site
from node.system.addresses import is_loopback, parse_address, port_is_free
from thaiyyal.api.cluster import JoinToken, Member
from thaiyyal.client import Client

PARENT = "cluster"

_REGION_PLACEHOLDER: Final = "REGION"
"""An invalid region name, so that pasting the command unedited fails instead of using a wrong region."""

command = CommandGroup()


@command.command("create")
@click.option(
    "--role", type=click.Choice(["voter", "worker", "witness", "any"]), default="any", show_default=True,
    help="Role of the nodes that may join. A witness's token is the same as a voter's.",
)  # fmt: skip
@click.option(
    "--region", metavar="NAME", callback=read_region, help="Region of the new node, for the printed command."
)
@click.option(
    "--ttl", default="1h", show_default=True, type=DurationParam(days_max=366), help="Lifetime of the token."
)
@click.option(
    "--uses", type=click.IntRange(1, 100_000), default=1, show_default=True, help="How many nodes may join."
)
@click.option("--note", "text", metavar="TEXT", default="", help="Note to show in `cluster tokens list`.")
@click.option("--quiet", "-q", is_flag=True, help="Print only the token.")
@change_request_options
@node_option
@json_option
def create_command(
    role: Any, region: str, ttl: float, uses: int, text: str, quiet: bool, addresses: list[str], as_json: bool
) -> None:
    """Create a join token, and print the command that uses it.

    Anyone who has the token can join the cluster, so treat it like a password.

    A node that joins can read all cluster data, unless the token has the role worker. To hide the token from `ps`, give
    it to `start` with --token-file or THAIYYAL_TOKEN.

    \b
    Example:
      thaiyyal-node cluster tokens create --uses 2 --ttl 30m
    """
    site = Site(region, is_witness=role == "witness")
    role = "voter" if site.is_witness else role

    async def request(client: Client) -> tuple[JoinToken, tuple[Member, ...]]:
        members = () if quiet else await client.cluster.members()
        return await client.cluster.create_token(role=role, ttl_s=ttl, uses=uses, note=text), members

    token, members = call_node(addresses, request)
    line = "" if quiet else start_line(token, members, site)
    if quiet:
        click.echo(token.text)
    elif as_json:
        print_json({**asdict(token), "start": line})
    else:
        click.echo(line)
        several = "once" if token.uses_left == 1 else f"{token.uses_left} times"
        note(
            f"valid for {_time_left_text(token.expires_at)}, {several}; "
            f"to revoke it: thaiyyal-node cluster tokens delete {token.id}"
        )
        if _REGION_PLACEHOLDER in line.split():
            known_regions = (
                ", ".join(sorted({member.region for member in members if member.region})) or "none yet"
            )
            note(
                f"Replace {_REGION_PLACEHOLDER} with the new node's region. Current regions: {known_regions}"
            )
        if "--api" in line:
            note(
                "The members listen on loopback, so only nodes on this machine can join, each with its own directory "
                "and ports. For other hosts, start the first node with --advertise HOST."
            )


def start_line(token: JoinToken, members: Sequence[Member], site: Site = NO_SITE) -> str:
    """Return the `start` command for a new node. On a loopback cluster, it gets its own ports and directory."""
    live = [member for member in members if member.status == "up" and member.address]
    voters = [member for member in live if member.vote in ("leader", "voter")] or live
    addresses = [member.address for member in voters[:2]]
    parts = ["thaiyyal-node start"]
    own = []
    if addresses and all(is_loopback(parse_address(address)[0]) for address in addresses):
        endpoints = [parse_address(member.address) for member in members if member.address]
        host = endpoints[0][0]
        taken = {port for _, port in endpoints}
        taken |= {parse_address(member.api_address)[1] for member in members if member.api_address}
        port = _next_free_port(max(port for _, port in endpoints), taken)
        api = _next_free_port(port, taken)
        short = "" if host == "127.0.0.1" else f"[{host}]" if ":" in host else host
        own.append(f"--data-dir node{len(members) + 1} --cluster {short}:{port} --api {short}:{api}")
        addresses = addresses[:1]  # One live local node is enough.
    parts += own
    parts += [f"--join {','.join(addresses) or 'HOST:7411'}", f"--token {token.text}"]
    if token.role == "worker":
        parts.append("--role worker")
    if site.is_witness:
        parts.append("--role witness")
    if site != NO_SITE or any(member.region for member in members):
        parts.append(f"--region {site.region or _REGION_PLACEHOLDER}")
    return " ".join(parts)


def _next_free_port(after: int, taken: set[int]) -> int:
    """Return the next local port that is free and unused by members. If it is taken later, `start` reports that."""
    for port in range(after + 1, min(after + 200, 65536)):
        if port not in taken and port_is_free(port) and port_is_free(port, udp=True):
            return port
    return 0


def _time_left_text(moment: str) -> str:
    seconds = (datetime.fromisoformat(moment) - datetime.now(UTC)).total_seconds()
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size - 5:  # Show a new one-hour token as "1 h".
            return f"{seconds / size:.0f} {unit}"
    return f"{max(0.0, seconds):.0f} s"


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List the join tokens that are still valid.

    A token's secret is shown only when it is created.

    \b
    Example:
      thaiyyal-node cluster tokens list
    """
    tokens = call_node(addresses, lambda client: client.cluster.tokens())
    if as_json:
        print_json(
            [{name: value for name, value in asdict(token).items() if name != "text"} for token in tokens]
        )
        return
    tokens = tuple(
        t for t in tokens if t.uses_left and datetime.fromisoformat(t.expires_at) > datetime.now(UTC)
    )
    if not tokens:
        note("there are no valid join tokens; create one with: thaiyyal-node cluster tokens create")
        return
    print_table(
        ("ID", "ROLE", "USES", "EXPIRES", "MADE", "NOTE"),
        [
            (
                token.id,
                token.role,
                token.uses_left,
                f"in {_time_left_text(token.expires_at)}",
                age_text(token.created_at),
                token.note,
            )
            for token in tokens
        ],
    )


@command.command("delete")
@click.argument("token_id", metavar="ID")
@change_request_options
@node_option
@json_option
def revoke_command(token_id: str, addresses: list[str], as_json: bool) -> None:
    """Revoke a join token. Nodes that have already joined stay.

    \b
    Example:
      thaiyyal-node cluster tokens delete ID
    """
    call_node(addresses, lambda client: client.cluster.revoke_token(token_id))
    report_result(f"{token_id} is revoked", {"deleted": token_id}, as_json=as_json)
