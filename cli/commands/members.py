"""Show every node: its vote, status, load, and why it is not up.

VOTE is leader or voter (they hold the log), learner (catches up), standby (may vote, is not needed) or worker.
WALLS: it can run the Python steps of tenants that have rules about connections.
RESERVED: what steps with `resources` have there, of what it offers them.
REGION: only where a node was started with --region.
"""

from __future__ import annotations

import sys

import click

from cli.members import (
    MEMBER_COLUMNS,
    MEMBER_DROPS,
    limits_lines,
    survival_line,
    walls_lines,
    with_means,
    with_regions,
)
from cli.options import json_option, node_option
from cli.output import note, one_line, print_json, print_table
from cli.questions import ask
from thaiyyal.client import Client
from thaiyyal.cluster import Cluster, Member

SECTION = "Operate a cluster"
ORDER = 20


@click.command()
@node_option
@json_option
def command(addresses: list[str], as_json: bool) -> None:
    async def question(client: Client) -> tuple[Cluster, tuple[Member, ...]]:
        return await client.cluster.view(), await client.cluster.members()

    cluster, members = ask(addresses, question)
    if as_json:
        print_json([dict(member.raw) for member in members])
        return
    at = (
        MEMBER_COLUMNS.index("QUEUES") if sys.stdout.isatty() else len(MEMBER_COLUMNS)
    )  # scripts count fields
    columns, rows = with_means(members, cluster.answered_by, at=at)
    at = columns.index("VOTE") if sys.stdout.isatty() else len(columns)
    print_table(*with_regions(members, columns, rows, at=at), drops=("WALLS", "RESERVED", *MEMBER_DROPS))
    if cluster.leader_id is None:
        note(f"nobody leads: this is what {cluster.answered_by or 'the node'} sees")
    for line in walls_lines(members):
        note(one_line(line))
    for line in limits_lines(members):
        note(f"limits: {line}")
    note(survival_line(cluster))
