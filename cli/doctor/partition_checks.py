"""Health checks for partitions. They report nothing if the cluster has only `default`."""

from __future__ import annotations

from collections.abc import Sequence

from cli.doctor.findings import HealthFinding
from cli.partitions.output import voters_text
from cli.ui.text import abbreviate_list, one_line
from thaiyyal.api.partitions import ClusterPartition
from thaiyyal.client import ApiError, Client


async def gather(client: Client) -> Sequence[ClusterPartition]:
    """Return the partitions other than `default`, which the other checks cover."""
    try:
        return (await client.partitions.list())[1:]
    except ApiError:
        return ()


def findings(partitions: Sequence[ClusterPartition]) -> list[HealthFinding]:
    """Return a finding for each partition that needs attention or has a residency limit, and one for the rest."""
    found = {each.name: finding for each in partitions if (finding := _check(each)) is not None}
    healthy = [each.name for each in partitions if each.name not in found]
    summary = HealthFinding("partitions", "ok", f"healthy: {abbreviate_list(healthy)}")
    return [*found.values(), *([summary] if healthy else [])]


def _check(partition: ClusterPartition) -> HealthFinding | None:
    check = f"partition {partition.name}"
    if partition.problem:
        advice = (
            "Start the partition's voters; a majority must be able to reach each other. If they are permanently "
            "lost, recover or restore the partition (docs/operations/backup.md)."
        )
        return HealthFinding(check, "fail", one_line(partition.problem), advice)
    text = one_line(f"voters: {voters_text(partition)}. {partition.does_not_survive}")
    if not partition.as_requested:
        advice = partition.next or "Start more nodes with the voter role in the partition's regions."
        return HealthFinding(check, "warn", text, one_line(advice))
    if partition.within and partition.survives != "region":
        advice = f"Back it up in its region: thaiyyal-node cluster backup FILE --partition {partition.name}"
        return HealthFinding(check, "unknown", text, advice)
    return None
