"""Show the time, memory, bytes and calls that steps have used.

\b
Example:
  thaiyyal-node cost usage --by day --since 7d
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.time_options import period_option, to_day
from cli.ui.output import print_json, print_table
from cli.ui.paging import note_limit_reached
from cli.ui.text import size_text

PARENT = "cost"


@click.command()
@click.option(
    "--by",
    type=click.Choice(["workflow", "tenant", "day"]),
    default="workflow",
    show_default=True,
    help="Group the rows by this.",
)
@period_option("--since", "since", to_day, metavar="DAY", help="First day (UTC).  [default: 30 days ago]")
@period_option("--before", "until", to_day, metavar="DAY")
@click.option("--workflow", metavar="ID", help="Filter by workflow.")
@click.option("--tenant", metavar="NAME", help="Filter by tenant.")
@click.option(
    "--limit", type=click.IntRange(1, 1000), default=100, show_default=True, help="Maximum number of rows."
)
@node_option
@json_option
def command(
    by: str,
    since: str | None,
    until: str | None,
    workflow: str | None,
    tenant: str | None,
    limit: int,
    addresses: list[str],
    as_json: bool,
) -> None:
    found = call_node(
        addresses,
        lambda client: client.usage(
            by=by, since=since, until=until, workflow=workflow, tenant=tenant, limit=limit
        ),
    )
    note_limit_reached(found.get("truncated", False))
    if as_json:
        print_json(dict(found))
        return
    names = {"workflow": ("tenant", "workflow_id"), "tenant": ("tenant",), "day": ("day",)}[by]
    rows = [(*[line[name] or "–" for name in names], *_usage_cells(line)) for line in found["usage"]]
    rows.append(("total", *[""] * (len(names) - 1), *_usage_cells(found["total"])))
    columns = ("EXECUTIONS", "ATTEMPTS", "TIME", "CPU", "MEMORY", "IN", "OUT", "CALLS")
    headings = [name.removesuffix("_id").upper() for name in names]
    print_table((*headings, *columns), rows, drops=("IN", "OUT", "ATTEMPTS", "MEMORY"))


def _seconds(seconds: float) -> str:
    return f"{seconds:.3f} s" if seconds < 10 else f"{seconds:,.0f} s"


def _usage_cells(line: Mapping[str, Any]) -> tuple[object, ...]:
    return (
        line["executions"],
        line["attempts"],
        _seconds(line["wall_s"]),
        _seconds(line["cpu_s"]),
        size_text(line["memory_peak_bytes"]) if line["memory_peak_bytes"] else "–",
        size_text(line["bytes_in"]),
        size_text(line["bytes_out"]),
        line["calls"],
    )
