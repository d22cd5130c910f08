"""Checks the disks, services and partitions of every member, from the members' own reports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cli.doctor.findings import HealthFinding
from cli.ui.text import one_line
from thaiyyal.api.cluster import MemberHealth
from thaiyyal.client import ApiError, Client, ClientError

_DISK_KINDS: Final = ("disk", "slow_disk", "damage")
_OWN_CHECKS: Final = ("connection", "replication", "clock", "certificate")
"""The kinds of problem for which `cluster_checks.py` has more detailed checks."""
_SHOWN_MAX: Final = 10
_NO_REPORTS: Final = "not checked: the members did not report"

Health = Sequence[MemberHealth] | str
"""The health of the running members, or the reason why it is unknown."""


async def gather(client: Client) -> Health:
    """Return the health of the running members. This needs no leader."""
    try:
        return await client.cluster.health()
    except ClientError as error:
        return (error.detail or error.title) if isinstance(error, ApiError) else str(error)


def has_stopped_partition(health: Health) -> bool:
    """Return whether a partition has stopped on any member."""
    return not isinstance(health, str) and any(
        problem.kind == "partition" for member in health for problem in member.problems
    )


def findings(health: Health) -> list[HealthFinding]:
    """Return the checks `services` and `disk`. A member that could not be checked is a warning."""
    if isinstance(health, str):
        advice = "Send the command to an upgraded node with the voter role, with --node."
        return [
            HealthFinding("services", "warn", f"the members were not checked: {one_line(health)}", advice),
            HealthFinding("disk", "unknown", _NO_REPORTS),
        ]
    if not health:
        return [HealthFinding(check, "unknown", _NO_REPORTS) for check in ("services", "disk")]
    kinds = {problem.kind for member in health for problem in member.problems}
    nodes = "1 node" if len(health) == 1 else f"{len(health)} nodes"
    return [
        _problems("services", health, kinds - {*_DISK_KINDS, *_OWN_CHECKS})
        or HealthFinding("services", "ok", f"all services and partitions are running on {nodes}"),
        _problems("disk", health, set(_DISK_KINDS)) or _fullest_disk(health),
    ]


def _problems(check: str, health: Sequence[MemberHealth], kinds: set[str]) -> HealthFinding | None:
    found = [(member.id, each) for member in health for each in member.problems if each.kind in kinds]
    if not found:
        return None
    found.sort(key=lambda pair: pair[1].severity != "fail")
    texts = [one_line(f"{node_id}: {each.text}") for node_id, each in found[:_SHOWN_MAX]]
    texts += [f"and {len(found) - _SHOWN_MAX} more problems"] * (len(found) > _SHOWN_MAX)
    advice = " ".join(dict.fromkeys(one_line(each.what_to_do) for _, each in found))
    return HealthFinding(
        check, "fail" if found[0][1].severity == "fail" else "warn", "; ".join(texts), advice
    )


def _fullest_disk(health: Sequence[MemberHealth]) -> HealthFinding:
    disks = [(each.disk_free_bytes, each.id) for each in health if each.disk_free_bytes is not None]
    if not disks:
        return HealthFinding("disk", "unknown", _NO_REPORTS)
    free, node_id = min(disks)
    where = f"on {node_id}" if len(disks) == 1 else f"on {node_id}, the least of {len(disks)} nodes"
    return HealthFinding("disk", "ok", f"{free / 1024**3:.1f} GiB free {where}")
