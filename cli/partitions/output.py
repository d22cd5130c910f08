"""Formats partitions and the moves of tenants for the terminal."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from cli.ui.output import print_table
from cli.ui.text import count_text, size_text
from thaiyyal.api.partitions import ClusterPartition, Tenant

_SURVIVES: Final = {"region": "a region", "node": "a node", "nothing": "nothing"}


def print_partitions(partitions: Sequence[ClusterPartition]) -> None:
    """Print one row for each partition. Without regions, the leader's node ID replaces its region."""
    has_regions = any(each.leader_region or each.home for each in partitions)
    print_table(
        ("PARTITION", "LEADER IN" if has_regions else "LEADER", "VOTERS", "SURVIVES", "COMMIT", "TENANTS"),
        [
            (
                each.name,
                each.leader_region or each.leader_id or "?",
                voters_text(each),
                _SURVIVES.get(each.survives or "", "?"),
                "?" if each.commit_ms is None else f"{max(each.commit_ms, 1):.0f} ms",
                "?" if each.tenants is None else each.tenants,
            )
            for each in partitions
        ],
        whole=("PARTITION", "VOTERS"),
    )


def voters_text(partition: ClusterPartition) -> str:
    """Return the number of voters in each region, as live/total if some are down."""
    voters = Counter(voter.region for voter in partition.voters)
    live = Counter(voter.region for voter in partition.voters if voter.live)
    regions = sorted(voters, key=lambda name: (name != partition.leader_region, -voters[name], name))
    counts = {
        name: str(voters[name]) if live[name] == voters[name] else f"{live[name]}/{voters[name]}"
        for name in regions
    }
    return ", ".join(f"{name} {count}".strip() for name, count in counts.items()) or "?"


def remarks(partition: ClusterPartition) -> list[str]:
    """Return what an operator should know about a partition beyond its row."""
    if partition.problem:
        return [partition.problem]
    lines = [f"{partition.name}: {partition.next}"] if partition.next else []
    if partition.does_not_survive and (partition.within or not partition.as_requested):
        lines.append(partition.does_not_survive)
    return lines


def move_text(tenant: Tenant) -> str:
    """Describe a tenant's running or latest move, or return "" if it has never moved."""
    move = tenant.move
    if move is None:
        return ""
    pause = "" if move.pause_ms is None else f" after a pause of {move.pause_ms} ms"
    left = f", {count_text(move.remaining_items, 'item')} left" if move.remaining_items else ""
    texts = {
        "starting": f"starting to move to {move.target}",
        "copying": f"copying to {move.target}: {size_text(move.copied_bytes)} so far{left}",
        "paused": f"paused, until {move.target} has the last changes",
        "cleaning_up": f"running in {move.target}{pause}; {move.source} is deleting its copy",
        "abandoning": f"abandoning the move to {move.target}",
        "unknown": f"moving to {move.target}, but {move.source} does not respond",
        "completed": f"moved from {move.source} to {move.target}{pause}",
        "abandoned": f"the move to {move.target} was abandoned",
        "recovered": f"recovered in {move.source}, because {move.target} was lost",
    }
    return texts.get(move.phase, move.phase) + (f": {move.error}" if move.error else "")
