"""List, create or delete partitions, each of which has its own leader.

A partition is a Raft group that serves some of the tenants. Use partitions to scale beyond one leader, to lead each
region's tenants in that region, or to keep a tenant's data in certain regions.
"""

from __future__ import annotations

import asyncio
import time
from typing import Final, Literal

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import WAIT_FOR_DIAGNOSIS, call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.partitions.output import print_partitions, remarks
from cli.server.region_options import read_region
from cli.ui.output import note, print_json, report_result
from cli.ui.text import one_line
from thaiyyal.api.partitions import ClusterPartition
from thaiyyal.client import Client

PARENT = "cluster"

_poll_s: Final = 0.25
_formed_within_s: Final = 60.0
"""The time that `create` waits for the voters. The fourth and fifth take ten seconds longer than the first three."""

command = CommandGroup()


@command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List the partitions, their leaders and their fault tolerance.

    VOTERS shows live/total if some are down. For `default`, TENANTS counts those with workflows or running executions.

    \b
    Example:
      thaiyyal-node cluster partitions list
    """
    partitions = call_node(addresses, lambda client: client.partitions.list(), retry=WAIT_FOR_DIAGNOSIS)
    if as_json:
        print_json([dict(each.raw) for each in partitions])
        return
    print_partitions(partitions)
    for partition in partitions:
        for line in remarks(partition):
            note(one_line(line))


def _read_regions(context: click.Context, parameter: click.Parameter, texts: tuple[str, ...]) -> list[str]:
    names = [name.strip() for text in texts for name in text.split(",")]
    if not all(names):
        raise click.BadParameter(
            "a region name is empty; `thaiyyal-node cluster regions list` shows the names"
        )
    return [read_region(context, parameter, name) for name in names]


@command.command("create")
@click.argument("name")
@click.option("--home", metavar="REGION", callback=read_region, help="Region of the partition's leader.")
@click.option(
    "--within", metavar="REGION,…", multiple=True, callback=_read_regions,
    help="Keep the partition's data and tasks in these regions.",
)  # fmt: skip
@click.option(
    "--survive", type=click.Choice(["node", "region"]), default="node", show_default=True,
    help="The largest loss to survive. To survive a region, every commit waits for a second region.",
)  # fmt: skip
@change_request_options
@node_option
@json_option
def create_command(
    name: str,
    home: str,
    within: list[str],
    survive: Literal["node", "region"],
    addresses: list[str],
    as_json: bool,
) -> None:
    """Create a partition, and wait until it has its voters.

    \b
    Examples:
      thaiyyal-node cluster partitions create batch
      thaiyyal-node cluster partitions create eu --home eu-west --within eu-west
      thaiyyal-node cluster partitions create us --home us-east --survive region
    """

    async def request(client: Client) -> ClusterPartition:
        return await _wait_formed(
            client, await client.partitions.create(name, home=home, within=within, survive=survive)
        )

    partition = call_node(addresses, request)
    if as_json:
        print_json(dict(partition.raw))
        return
    print_partitions([partition])
    for line in remarks(partition):
        note(one_line(line))
    note(f"To use it, run: thaiyyal-node tenants move TENANT --to {name}")


async def _wait_formed(client: Client, partition: ClusterPartition) -> ClusterPartition:
    """Wait until the partition survives what was requested, or as much as a small cluster allows."""
    deadline = time.monotonic() + _formed_within_s
    while time.monotonic() < deadline:
        listed = await client.partitions.list()
        partition = next((each for each in listed if each.name == partition.name), partition)
        is_small_cluster = len(listed[0].voters) in (1, 2)
        if partition.as_requested or (is_small_cluster and not partition.problem):
            break
        await asyncio.sleep(_poll_s)
    return partition


@command.command("delete")
@click.argument("name")
@click.option(
    "--force", is_flag=True, help="Delete it even if it does not respond, without finalizing its audit log."
)
@yes_option
@change_request_options
@node_option
@json_option
def delete_command(name: str, force: bool, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Delete a partition that has no tenants. Every node deletes its files.

    \b
    Example:
      thaiyyal-node cluster partitions delete batch
    """
    confirm(f"Delete the partition {name}, with the records of its audit log that are not archived?", yes)
    call_node(addresses, lambda client: client.partitions.delete(name, force=force))
    report_result(f"the partition {name} is deleted", {"deleted": name}, as_json=as_json)
