"""List and rotate the certificates and keys used between nodes."""

from __future__ import annotations

import asyncio
import shlex
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal

import click

from cli.cluster.member_output import short_ids, state_text
from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table
from thaiyyal.api.cluster import Cluster, Member
from thaiyyal.client import Client

PARENT = "cluster"

_poll_s: Final = 0.2


command = CommandGroup()


@command.command("request")
@click.option(
    "--data-dir", type=click.Path(file_okay=False, path_type=Path), default=Path("thaiyyal-data"),
    show_default=True, help="Data directory of the node. It is created if necessary.",
)  # fmt: skip
@click.option(
    "--role",
    type=click.Choice(["voter", "worker", "witness"]),
    default="voter",
    show_default=True,
    help="Role of the node.",
)
@click.option(
    "--output", "-o", "out", type=click.Path(file_okay=False, exists=True, path_type=Path), default=Path("."),
    show_default=True, help="Folder for node.key and node.csr.",
)  # fmt: skip
@json_option
def request_command(
    data_dir: Path, role: Literal["voter", "worker", "witness"], out: Path, as_json: bool
) -> None:
    """Create a key and a certificate signing request for your own PKI.

    The request names the node and its role as URI subject alternative names. Your CA must preserve both, and allow
    server and client authentication. A witness uses a voter's certificate.

    \b
    Example:
      thaiyyal-node cluster certificates request --role worker
    """
    from node.identity.external_pki import write_request
    from node.process.bootstrap import node_name

    data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        key, request = write_request(out, node_name(data_dir), "voter" if role == "witness" else role)
    except OSError as error:
        raise exits.Stop(f"{error.filename}: {error.strerror}", exits.NOT_OK) from None
    if as_json:
        print_json({"key": str(key), "request": str(request)})
        return
    click.echo(f"{request}")
    note(
        f"have it signed, then run: thaiyyal-node start --data-dir {shlex.quote(str(data_dir))} --role {role} "
        f"--tls-cert node.crt --tls-key {shlex.quote(str(key))} --tls-ca ca.crt"
        + (" --region REGION --join HOST:PORT --token TOKEN" if role == "witness" else "")
    )


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """Show when node certificates expire, and any rotation in progress.

    Certificates are renewed automatically, long before they expire.

    \b
    Example:
      thaiyyal-node cluster certificates list
    """

    async def request(client: Client) -> tuple[Cluster, tuple[Member, ...]]:
        return await client.cluster.view(), await client.cluster.members()

    cluster, members = call_node(addresses, request)
    if as_json:
        ends = {member.id: member.certificate_expires_at for member in members}
        print_json({"trust": cluster.trust, "certificates": ends})
        return
    short = short_ids([member.id for member in members])
    print_table(
        ("ID", "ADDRESS", "STATUS", "CERTIFICATE ENDS"),
        [
            (short[member.id], member.address, state_text(member), expiry_text(member.certificate_expires_at))
            for member in members
        ],
    )
    note(cluster.trust or "no rotation is in progress")


def expiry_text(moment: str | None) -> str:
    """Format an expiry date with the time that remains."""
    if moment is None:
        return "not reported yet"
    at = datetime.fromisoformat(moment)
    left = at - datetime.now(UTC)
    far = f"{left.days} days" if left.days >= 2 else f"{max(left.total_seconds(), 0) / 60:.0f} min"
    return f"{at:%Y-%m-%d %H:%M} UTC, in {far}"


_rotation_timeout_option = click.option(
    "--timeout", "timeout_s", type=click.FloatRange(min=0), default=30.0, show_default=True,
    help="Seconds to wait. After that, the rotation continues in the background.",
)  # fmt: skip


@command.command("rotate-ca")
@click.option(
    "--finish", is_flag=True,
    help="Finish without offline nodes, which must then rejoin with an empty data directory.",
)  # fmt: skip
@_rotation_timeout_option
@change_request_options
@node_option
@json_option
def rotate_ca_command(finish: bool, timeout_s: float, addresses: list[str], as_json: bool) -> None:
    """Rotate the cluster's CA without downtime.

    Both CAs are trusted until every node has a certificate from the new one. Existing join tokens become invalid.

    \b
    Example:
      thaiyyal-node cluster certificates rotate-ca
    """
    _rotate("ca", finish, timeout_s, addresses, as_json)


@command.command("rotate-gossip-keys")
@_rotation_timeout_option
@change_request_options
@node_option
@json_option
def rotate_gossip_command(timeout_s: float, addresses: list[str], as_json: bool) -> None:
    """Rotate the gossip encryption key without disconnecting any node.

    \b
    Example:
      thaiyyal-node cluster certificates rotate-gossip-keys
    """
    _rotate("gossip_keys", False, timeout_s, addresses, as_json)


def _rotate(
    what: Literal["ca", "gossip_keys"], finish: bool, timeout_s: float, addresses: list[str], as_json: bool
) -> None:
    async def request(client: Client) -> str:
        reported, state = "", await client.cluster.replace_trust(what, finish=finish)
        deadline = time.monotonic() + timeout_s
        while state and time.monotonic() < deadline:
            if state != reported:
                note(state)
            reported = state
            await asyncio.sleep(_poll_s)
            state = (await client.cluster.view()).trust
        return state

    state = call_node(addresses, request)
    if as_json:
        print_json({"trust": state})
    elif not state:
        note("the CA was rotated" if what == "ca" else "the gossip keys were rotated")
    if state:
        raise exits.Stop(
            f"the rotation continues in the background (thaiyyal-node cluster certificates list): {state}",
            exits.NOT_OK,
        )
