"""Formats the table of cluster members and the cluster's fault tolerance."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from rich.text import Text

from cli.ui.statuses import COLOURS
from cli.ui.text import abbreviate_list, one_line, range_text
from thaiyyal.api.cluster import Cluster, Member

MEMBER_COLOURS: Final = {
    "leader": "bold green",
    "voter": "green",
    "learner": "cyan",
    "standby": "blue",
    "up": "green",
    "deaf": "yellow",
    "down": "red",
    "joining": "cyan",
    "unknown": "yellow",
    "draining": "yellow",
    "drained": "yellow",
    "paused": "yellow",
}
MEMBER_COLUMNS: Final = (
    "ID", "ADDRESS", "VOTE", "STATUS", "RUNNING", "LAG", "RTT", "VERSION", "QUEUES", "LABELS", "DETAIL",
)  # fmt: skip
# Columns to drop on a narrow screen, least useful first. ID, VOTE, STATUS and DETAIL are always shown.
MEMBER_DROPS: Final = ("LABELS", "QUEUES", "VERSION", "RTT", "LAG", "RUNNING", "API", "ADDRESS")
NO_REGION: Final = "no region"


def member_rows(members: Sequence[Member], here: str = "") -> list[tuple[Any, ...]]:
    """Return one row of `MEMBER_COLUMNS` for each node. `here` is the id of the node that responded."""
    short = short_ids([member.id for member in members])
    return [
        (
            short[member.id] + ("*" if member.id == here else ""),
            member.address,
            _coloured(vote_text(member)),
            _coloured(state_text(member)),
            f"{'?' if member.running is None else member.running}/{member.slots}",
            lag_text(member),
            "" if member.rtt_ms is None else f"{member.rtt_ms:.1f} ms",
            member.version,
            "all" if member.queues is None else ",".join(member.queues),
            ",".join(f"{name}={value}" for name, value in sorted(member.labels.items())),
            detail_text(member),
        )
        for member in members
    ]


def detail_text(member: Member) -> str:
    """Return the DETAIL cell, including when a draining node is expected to be empty."""
    empty = member.drain_eta
    expected = f"expected to be empty {range_text(empty.earliest, empty.latest)}" if empty else ""
    return "; ".join(filter(None, (member.detail, expected)))


def rows_with_capabilities(
    members: Sequence[Member], here: str, *, at: int
) -> tuple[list[str], list[tuple[Any, ...]]]:
    """Return (columns, rows) with the sandbox and reserved-resources columns inserted at index `at`."""
    words = {True: "yes", False: "no", None: ""}
    rows = zip(members, member_rows(members, here), strict=True)
    columns = [*MEMBER_COLUMNS[:at], "SANDBOX", "RESERVED", *MEMBER_COLUMNS[at:]]
    return columns, [
        (*row[:at], words[member.has_sandbox], reserved_text(member), *row[at:]) for member, row in rows
    ]


def with_regions(
    members: Sequence[Member], columns: Sequence[str], rows: Sequence[tuple[Any, ...]], *, at: int
) -> tuple[list[str], list[tuple[Any, ...]]]:
    """Return (columns, rows) with a REGION column inserted at index `at`, if any node has a region."""
    if not any(member.region for member in members):
        return list(columns), list(rows)
    cells = [one_line(member.region or NO_REGION) + " (witness)" * member.witness for member in members]
    rows = [(*row[:at], cell, *row[at:]) for cell, row in zip(cells, rows, strict=True)]
    return [*columns[:at], "REGION", *columns[at:]], rows


def missing_sandbox_lines(members: Sequence[Member]) -> list[str]:
    """Explain why nodes have no sandbox, with one line for each reason."""
    short = short_ids([member.id for member in members])
    by_reason: dict[str, list[str]] = {}
    for member in members:
        if member.has_sandbox is False and member.slots:
            by_reason.setdefault(member.no_sandbox_reason, []).append(short[member.id])
    return [
        f"no sandbox on {', '.join(ids[:5])}{f' and {len(ids) - 5} more' if len(ids) > 5 else ''}: {reason}"
        for reason, ids in by_reason.items()
    ]


def reserved_text(member: Member) -> str:
    """Format reserved and offered resources, such as `cpu=1/8,memory=3/29.5GiB,gpu=0/1`."""
    from node.language.policies.resources import GIB, MEMORY

    words = []
    for name, offered in (member.offered or {}).items():
        unit, step, digits = ("GiB", GIB, 2) if name == MEMORY else ("", 1, 3)
        taken = (
            "?" if member.reserved is None else f"{round(member.reserved.get(name, 0) / step, digits):.12g}"
        )
        words.append(f"{one_line(name)}={taken}/{round(offered / step, digits):.12g}{unit}")
    return ",".join(words)


def limits_lines(members: Sequence[Member]) -> list[str]:
    """Describe how nodes enforce resource limits, grouping the nodes that do it the same way."""
    short = short_ids([member.id for member in members])
    by_why: dict[str, list[str]] = {}
    for member in members:
        if member.limits is not None:
            by_why.setdefault(one_line(member.no_kernel_limits_reason), []).append(short[member.id])
    return [
        f"enforced by polling on {abbreviate_list(ids)}: {why}"
        if why
        else f"enforced by the kernel on {abbreviate_list(ids)}"
        for why, ids in sorted(by_why.items())
    ]


def short_ids(ids: Sequence[str]) -> dict[str, str]:
    """Map each node id to a unique prefix that is as short as possible, but at least 6 characters."""
    for length in range(6, max((len(node_id) for node_id in ids), default=6) + 1):
        short = {node_id: node_id[:length] for node_id in ids}
        if len(set(short.values())) == len(short):
            return short
    return {node_id: node_id for node_id in ids}


def is_regional_voter(member: Member | None) -> bool:
    """Return whether the member is a voter that has a region."""
    return member is not None and bool(member.region) and member.vote in ("leader", "voter")


def vote_text(member: Member) -> str:
    """Return the VOTE cell, showing the API's `none` as `worker`."""
    return "worker" if member.vote == "none" else member.vote


def state_text(member: Member) -> str:
    """Return the STATUS cell. A live node shows whether it is draining, drained or paused."""
    if member.status == "up" and member.draining:
        return "drained" if member.drained else "draining"
    if member.status == "up" and member.paused:
        return "paused"
    return member.status


def lag_text(member: Member) -> str:
    """Return how many log entries the node lags the leader, or "" for the leader and nodes without a log."""
    return "" if member.lag_entries is None or member.vote == "leader" else str(member.lag_entries)


def _coloured(word: str) -> Text:
    return Text(word, style=MEMBER_COLOURS.get(word, COLOURS.get(word, "")))


def fault_tolerance_line(cluster: Cluster) -> str:
    """Describe how many voter losses the cluster tolerates, and what the autopilot is waiting for."""
    if cluster.leader_id is None:
        return cluster.next or (
            f"no leader: {cluster.voters_live} of {cluster.voters} voters are visible, but a majority must reach "
            "each other"
        )
    voters = f"{cluster.voters_live} of {cluster.voters} voters live"
    losses = max(0, cluster.losses_survived)
    if cluster.losses_survived < 0:
        text = f"no majority: {voters}; nothing can be written until another voter returns"
    elif losses == 0:
        text = f"cannot survive the loss of a voter ({voters})"
    else:
        text = f"survives the loss of {losses} voter{'s' if losses > 1 else ''} ({voters})"
    if cluster.next:
        return f"{text}; next: {cluster.next}"
    missing = cluster.voters_wanted - cluster.members
    if missing > 0:
        nodes = f"{missing} more node{'s' if missing > 1 else ''}"
        return f"{text}; {nodes} would make it {cluster.voters_wanted} voters: thaiyyal-node cluster tokens create"
    return text


def find_member(members: Sequence[Member], name: str) -> Member | None:
    """Find a member by id, id prefix or address.

    Return None if there is not exactly one match. The cluster then reports that error itself.
    """
    exact = [member for member in members if name in (member.id, member.address)]
    found = exact or [member for member in members if member.id.startswith(name)]
    return found[0] if len(found) == 1 else None
