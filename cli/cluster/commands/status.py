"""Show the cluster's fault tolerance and load, and the node's status.

\b
Example:
  thaiyyal-node status
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click
from rich.text import Text

from cli.cluster.member_output import fault_tolerance_line
from cli.common.node_calls import WAIT_FOR_DIAGNOSIS, call_node
from cli.common.options import json_option, node_option
from cli.partitions.output import print_partitions
from cli.regions.output import status_line, verdict_style
from cli.ui.hints import with_node
from cli.ui.output import note, print_json, print_table
from cli.ui.text import one_line, value_text
from node.schema.feature_levels import LEVEL_0_24
from thaiyyal.api.cluster import Cluster, PausedPartition
from thaiyyal.client import ApiError, Unreachable
lazy from cli.ui.consoles import out_console

SECTION = "Everyday commands"
ORDER = 100


@click.command()
@node_option
@json_option
@click.option(
    "--all", "everything", is_flag=True, help="Show all statistics of the node, the leader and the cluster."
)
def command(addresses: list[str], as_json: bool, everything: bool) -> None:
    status = call_node(addresses, lambda client: client.status())
    cluster: Cluster | None = None
    missing = ""
    try:
        cluster = call_node(addresses, lambda client: client.cluster.view(), retry=WAIT_FOR_DIAGNOSIS)
    except ApiError as error:
        missing = error.detail or error.title
    except Unreachable as error:
        missing = str(error)
    paused = _paused_partitions(addresses, cluster)
    if as_json:
        state = dict(cluster.raw) if cluster is not None else {"missing": missing}
        print_json({**status, "cluster_state": state, "paused_partitions": [each.name for each in paused]})
        return
    if cluster is not None:
        print_fault_tolerance(cluster)
        if paused:
            names = ", ".join(each.name for each in paused)
            what = "the cluster is paused" + ("" if names == "default" else f" (partitions: {names})")
            text = f"{what} after a restore or recovery; to continue its work: thaiyyal-node cluster resume"
            out_console().print(Text(with_node(text), style="red"))
        if status.get("region"):
            print_regions(addresses)
        print_other_partitions(addresses)
    else:
        reason = str(status.get("reason") or "")
        also = f" ({reason})" if reason and reason not in missing else ""
        note(f"the cluster's status is unavailable: {missing}{also}")
    if everything:
        rows = _flatten(status) + (_flatten(dict(cluster.raw), "cluster") if cluster is not None else [])
    else:
        rows = _summary_rows(status, dict(cluster.raw) if cluster is not None else {})
    print_table(("WHAT", "VALUE"), rows, whole=("VALUE",))
    if not everything:
        note("For all statistics: thaiyyal-node status --all")


def _paused_partitions(addresses: list[str], cluster: Cluster | None) -> tuple[PausedPartition, ...]:
    if cluster is None or cluster.feature_level < LEVEL_0_24:
        return ()
    try:
        return call_node(
            addresses, lambda client: client.cluster.pause_status(), retry=WAIT_FOR_DIAGNOSIS
        ).paused
    except ApiError, Unreachable:
        return ()


def print_fault_tolerance(cluster: Cluster) -> None:
    """Print the fault tolerance, coloured by severity, and any upgrade or key rotation in progress."""
    style = "green" if cluster.losses_survived > 0 else "yellow"
    if cluster.leader_id is None or cluster.losses_survived < 0:
        style = "red"
    out_console().print(Text(with_node(fault_tolerance_line(cluster)), style=style))
    for line in (feature_level_line(cluster), cluster.trust):
        if line:
            out_console().print(Text(line, style="yellow"))


def print_regions(addresses: list[str]) -> None:
    """Print a one-line summary of the regions, if it is available."""
    try:
        view = call_node(addresses, lambda client: client.regions.view(), retry=WAIT_FOR_DIAGNOSIS)
    except ApiError, Unreachable:
        return
    if view.regions:
        out_console().print(Text(status_line(view), style=verdict_style(view)))


def print_other_partitions(addresses: list[str]) -> None:
    """Print the partitions if there are several, because the rest of the output describes only `default`."""
    try:
        partitions = call_node(addresses, lambda client: client.partitions.list(), retry=WAIT_FOR_DIAGNOSIS)
    except ApiError, Unreachable:
        return
    if len(partitions) > 1:
        print_partitions(partitions)
        for problem in filter(None, (each.problem for each in partitions)):
            out_console().print(Text(one_line(problem), style="red"))
        note("The rest of this output describes the partition `default`.")


def feature_level_line(cluster: Cluster) -> str:
    """Describe the cluster's feature level and the nodes that need an upgrade, or return "" if it is current."""
    level, highest, behind = (
        cluster.feature_level,
        cluster.feature_level_max,
        cluster.feature_level_limited_by,
    )
    if not behind and level >= highest:
        return ""
    reason = f"held back by {', '.join(behind[:5])}" if behind else "it is being raised"
    more = f" and {len(behind) - 5} more" if len(behind) > 5 else ""
    return f"feature level {level} of {highest}; {reason}{more}"


_THIS_NODE: Final = (
    "version",
    "node_id",
    "role",
    "region",
    "witness",
    "api",
    "cluster",
    "data_dir",
    "uptime_s",
    "ready",
    "reason",
)
_WHOLE_CLUSTER: Final = (
    ("leader_id", "leader"),
    ("term", "term"),
    ("members_up", "nodes up"),
    ("executions_live", "executions live"),
    ("executions_without_next_step", "executions without a next step"),
    ("tasks_running", "tasks running"),
    ("tasks_queued", "tasks queued"),
    ("slots", "slots"),
)


def _summary_rows(status: Mapping[str, Any], cluster: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the most important fields of this node, followed by those of the cluster."""
    rows = [
        (name, value_text(status[name], width=80))
        for name in _THIS_NODE
        if status.get(name) not in (None, "")
    ]
    rows += [
        (text, "unknown (no leader)" if cluster[name] is None else value_text(cluster[name], width=80))
        for name, text in _WHOLE_CLUSTER
        if name in cluster
    ]
    return [(name, value.strip('"')) for name, value in rows]


def _flatten(value: Any, name: str = "") -> list[tuple[str, str]]:
    if isinstance(value, dict) and value:
        return [
            line
            for key, item in value.items()
            for line in _flatten(item, f"{name}.{key}" if name else str(key))
        ]
    return [(name.removeprefix("engine."), value if isinstance(value, str) else value_text(value, width=80))]
