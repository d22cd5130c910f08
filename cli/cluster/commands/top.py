"""Show live cluster activity, until Ctrl-C.

If the output is not a terminal, each update is printed below the previous one.

\b
Examples:
  thaiyyal-node cluster top
  thaiyyal-node cluster top --json   # Print one reading and exit
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import click
from rich.console import Group, RenderableType
from rich.live import Live
from rich.text import Text

from cli.cluster.member_output import (
    MEMBER_COLUMNS,
    MEMBER_DROPS,
    fault_tolerance_line,
    member_rows,
    with_regions,
)
from cli.common.node_calls import FAIL_FAST, call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json
from cli.ui.tables import plain_table
from cli.ui.wait_notices import explained_waits
from thaiyyal.api.cluster import Cluster, Member
from thaiyyal.client import ApiError, Client, ClientError
lazy from cli.ui.consoles import live_console, out_console

PARENT = "cluster"

_bar_width: Final = 30
queues_max: Final = 10
"""The most queues to show. `thaiyyal-node cluster queues list` shows all of them."""


@dataclass(frozen=True, slots=True)
class ClusterReading:
    """One sample of the cluster's state. `at` is this process's monotonic time in seconds."""

    at: float
    cluster: Cluster
    members: tuple[Member, ...]
    demand: Mapping[str, Any] = field(default_factory=dict)  # From `/v1/autoscale`. Empty if unavailable.


@click.command()
@click.option(
    "--interval",
    type=click.FloatRange(min=0.1),
    default=1.0,
    show_default=True,
    help="Seconds between updates.",
)
@click.option("--once", is_flag=True, help="Print one update and exit.")
@node_option
@json_option
def command(interval: float, once: bool, addresses: list[str], as_json: bool) -> None:
    if as_json:  # Programs get a single reading.
        now = call_node(addresses, _read)
        members = [dict(member.raw) for member in now.members]
        print_json({"cluster": dict(now.cluster.raw), "members": members, "autoscale": dict(now.demand)})
        return
    asyncio.run(_watch(addresses, interval, once=once))


async def _watch(addresses: list[str], interval: float, *, once: bool) -> None:
    async with Client(addresses, retry=None if once else FAIL_FAST) as client:
        if once:  # The repeating displays show their own errors, and a notice would scroll the screen.
            async with explained_waits(client):
                out_console().print(render_screen(None, await _read(client)))
            return
        console = live_console()
        if not console.is_terminal:
            await _print_repeatedly(client, interval)
            return
        before: ClusterReading | None = None
        with Live(console=console, screen=True, auto_refresh=False) as live:
            while True:
                try:
                    now = await _read(client)
                except ClientError as error:
                    live.update(_error_screen(before, error), refresh=True)
                else:
                    live.update(render_screen(before, now), refresh=True)
                    before = now
                await asyncio.sleep(interval)


async def _print_repeatedly(client: Client, interval: float) -> None:
    before: ClusterReading | None = None
    while True:
        try:
            now = await _read(client)
        except ClientError as error:
            note(f"{time.strftime('%T')}  {error}")
        else:
            out_console().print(render_screen(before, now), "")
            before = now
        await asyncio.sleep(interval)


async def _read(client: Client) -> ClusterReading:
    cluster = await client.cluster.view()
    members = await client.cluster.members()
    try:
        demand = await client.autoscale()
    except ApiError:  # Without a leader, still show what the nodes see.
        demand = {}
    return ClusterReading(time.monotonic(), cluster, members, demand)


def render_screen(before: ClusterReading | None, now: ClusterReading) -> Group:
    """Render one reading, with rates if there is a previous one."""
    cluster = now.cluster
    leader = next((member for member in now.members if member.id == cluster.leader_id), None)
    led_by = f"{leader.id} at {leader.address}" if leader is not None else cluster.leader_id or "no node"
    used = sum(member.running or 0 for member in now.members)
    slots = sum(member.slots for member in now.members)
    lines = [
        Text.assemble(
            ("thaiyyal ", "bold"),
            f"{cluster.cluster_id}  {cluster.members_up} of {cluster.members} nodes up  term {cluster.term}  "
            f"led by {led_by}",
        ),
        Text(fault_tolerance_line(cluster), style="green" if cluster.losses_survived > 0 else "yellow"),
        Text(
            f"executions {cluster.executions_live} live   tasks {_count_text(cluster.tasks_running)} running, "
            f"{_count_text(cluster.tasks_queued)} queued   log {cluster.commit_index}{_rate(before, now)}"
        ),
        Text.assemble("slots ", _bar(used, slots), f" {used}/{slots}"),
    ]
    if cluster.executions_without_next_step:
        lines.append(
            Text(
                f"{cluster.executions_without_next_step} executions have no next step: run `thaiyyal-node doctor`",
                style="bold red",
            )
        )
    rows = member_rows(now.members, cluster.served_by)
    columns, rows = with_regions(now.members, MEMBER_COLUMNS, rows, at=MEMBER_COLUMNS.index("VOTE"))
    table = plain_table(columns, rows, width=out_console().width, drops=MEMBER_DROPS)
    return Group(*lines, Text(""), *_queues(now), table)


def _queues(now: ClusterReading) -> list[RenderableType]:
    """Render the queues that have waiting or running tasks, longest wait first."""
    busy = [
        (name, queue)
        for name, queue in now.demand.get("queues", {}).items()
        if queue["backlog"] or queue["load"] >= 0.005
    ]
    busy.sort(key=lambda item: (-item[1]["oldest_age_s"], -item[1]["load"], item[0]))
    rows = [
        (
            name,
            queue["backlog"],
            f"{queue['oldest_age_s']:.1f} s" if queue["backlog"] else "",
            f"{queue['drain_per_s']:.1f}",
            f"{queue['slots_busy']:.1f}/{queue['slots']}",
        )
        for name, queue in busy[:queues_max]
    ]
    if not rows:
        return []
    table = plain_table(("QUEUE", "WAITING", "OLDEST", "PER SECOND", "BUSY SLOTS"), rows)
    more = [Text(f"… and {len(busy) - queues_max} more queues")] if len(busy) > queues_max else []
    return [table, *more, Text("")]


def _count_text(count: int | None) -> str:
    return "?" if count is None else str(count)


def _rate(before: ClusterReading | None, now: ClusterReading) -> str:
    if before is None or now.at <= before.at:
        return ""
    entries = (now.cluster.commit_index - before.cluster.commit_index) / (now.at - before.at)
    return f" (+{max(0.0, entries):.0f}/s)"


def _bar(used: int, slots: int) -> Text:
    full = 0 if slots <= 0 else min(_bar_width, round(_bar_width * used / slots))
    style = "red" if slots and used >= slots else "cyan"
    return Text.assemble(("━" * full, style), ("━" * (_bar_width - full), "bright_black"))


def _error_screen(before: ClusterReading | None, error: ClientError) -> Group:
    line = Text(f"{time.strftime('%T')}  {error}", style="red")
    return Group(line) if before is None else Group(line, render_screen(None, before))
