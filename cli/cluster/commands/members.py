"""List the nodes with their vote, status, load and any problem.

VOTE is leader or voter (stores the log), learner (catching up), standby (can vote, but is not needed) or worker.

SANDBOX shows whether the node has a sandbox, which Python steps need if their tenant has `connect` rules.

RESERVED shows what steps with `resources` have reserved, out of the node's capacity.

REGION appears only if a node was started with --region.

`*` marks the responding node. STATUS is up, joining, draining, drained, down, deaf or unknown. A deaf node is alive,
but gets no tasks because the connection that delivers them does not respond. RUNNING shows running tasks and slots, LAG
the log entries behind the leader, and RTT the round-trip time from the leader.

Without a leader, the command shows only what the responding node knows, and missing values appear as `?`. In piped
output, SANDBOX, RESERVED and REGION come last, so that the other columns have fixed positions.

\b
Example:
  thaiyyal-node cluster members
"""

from __future__ import annotations

import sys

import click

from cli.cluster.member_output import (
    MEMBER_COLUMNS,
    MEMBER_DROPS,
    fault_tolerance_line,
    limits_lines,
    missing_sandbox_lines,
    rows_with_capabilities,
    with_regions,
)
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table
from cli.ui.text import one_line
from thaiyyal.api.cluster import Cluster, Member
from thaiyyal.client import Client

PARENT = "cluster"


@click.command()
@node_option
@json_option
def command(addresses: list[str], as_json: bool) -> None:
    async def request(client: Client) -> tuple[Cluster, tuple[Member, ...]]:
        return await client.cluster.view(), await client.cluster.members()

    cluster, members = call_node(addresses, request)
    if as_json:
        print_json([dict(member.raw) for member in members])
        return
    # Scripts rely on the column positions.
    at = MEMBER_COLUMNS.index("QUEUES") if sys.stdout.isatty() else len(MEMBER_COLUMNS)
    columns, rows = rows_with_capabilities(members, cluster.served_by, at=at)
    at = columns.index("VOTE") if sys.stdout.isatty() else len(columns)
    print_table(*with_regions(members, columns, rows, at=at), drops=("SANDBOX", "RESERVED", *MEMBER_DROPS))
    if cluster.leader_id is None:
        note(f"there is no leader, so this is the view of {cluster.served_by or 'the node'}")
    for line in missing_sandbox_lines(members):
        note(one_line(line))
    for line in limits_lines(members):
        note(f"limits: {line}")
    note(fault_tolerance_line(cluster))
