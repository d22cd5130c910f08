"""Pure functions that explain why an attempt is waiting for a region. The `why` command uses them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from node.coordinator.leader.scheduling.unschedulable import UnschedulableReason
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.state import State
from node.features.regions.rows import RegionTables, members_in
from node.identity.sites import no_such_region, regions_of, site_of
from node.language.policies.regions import REGION

PREFER_REGION_HINT: Final = (
    'with "prefer" instead of "region", steps can run in another region in the meantime'
)


def why_region_blocks(
    state: State, labels: dict[str, str], fitting: Iterable[ClusterMember], *, writes: bool
) -> UnschedulableReason | None:
    """Return the region-related reason why no worker has slots for an attempt, or None if there is none.

    `labels` are the required labels. `fitting` are the members that have these labels and serve the attempt's queue.
    """
    region = labels.get(REGION)
    if region is None:
        regions = sorted({site_of(member.labels).region for member in fitting if member.up})
        reasons = [_drain_or_drill_reason(state, each, writes=writes) for each in regions]
        if not reasons or None in reasons:
            return None
        # Prefer the one that ends soonest.
        reason = min(filter(None, reasons), key=lambda each: bool(each.detail))
        return (
            reason._replace(text=f"{reason.text}; no node in another region can run it")
            if reason.detail
            else reason
        )
    members = state.membership.members.values()
    region_members = members_in(members, region)
    detail: dict[str, object] = {"region": region}
    if not region_members:
        known_regions = regions_of(member.labels for member in members)
        return UnschedulableReason(
            "no_region", *no_such_region(region, known_regions), detail | {"regions": known_regions}
        )
    start = f"thaiyyal-node start --join HOST:PORT --role worker --region {region}"
    if not any(member.slots for member in region_members):
        what = (
            "only a witness"
            if all(site_of(each.labels).is_witness for each in region_members)
            else "no node with slots"
        )
        text = f"region {region} has {what}, so no steps can run there"
        return UnschedulableReason("no_worker", text, f"start a worker: {start}", detail)
    if (closed := _drain_or_drill_reason(state, region, writes=writes)) is not None:
        return closed._replace(to_change=closed.to_change and f"{closed.to_change}; {PREFER_REGION_HINT}")
    if not any(member.up for member in region_members):
        nodes = "its only node is" if len(region_members) == 1 else f"all its {len(region_members)} nodes are"
        change = (
            f"it continues when the region is back (thaiyyal-node cluster regions list); {PREFER_REGION_HINT}"
        )
        return UnschedulableReason(
            "region_away", f"region {region} is unavailable: {nodes} down", change, detail
        )
    return None


def _drain_or_drill_reason(state: State, region: str, *, writes: bool) -> UnschedulableReason | None:
    regions, detail = RegionTables(state), dict[str, object](region=region)
    if (drained := regions.drained.get(region)) is not None:
        text = f"region {region} is drained{f' by {drained.by}' if drained.by else ''}, and gets no new tasks"
        return UnschedulableReason(
            "region_drained", text, f"thaiyyal-node cluster regions undrain {region}", detail
        )
    drill = regions.drill
    if drill is not None and drill.region != region and writes and not regions.takes_writes(region):
        text = f"the drill of region {drill.region} briefly pauses all writes, so that none is left in doubt"
        return UnschedulableReason("region_drill", text, "", {})
    if drill is None or drill.region != region or (not writes and drill.phase == "preparing"):
        return None
    left = "" if drill.until is None or drill.phase != "silent" else f" of {drill.for_s:g} s"
    text = f"region {region} is in a drill{left}" + (", and gets no writes until it ends" if writes else "")
    change = (
        f"it continues when the drill ends; to end it now: thaiyyal-node cluster regions drill {region} --end"
    )
    return UnschedulableReason("region_drill", text, change, detail)
