"""Why an attempt waits for a region, for `why`. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from typing import Final

from node.coordinator.leader.lacks import Lack
from node.coordinator.state.members import Member
from node.coordinator.state.regions import members_in
from node.coordinator.state.state import State
from node.sites import site_of
from workflow.regions import REGION, regions_max

OR_PREFER: Final = 'with "prefer" in place of "region", steps run elsewhere meanwhile'


def regions_of(nodes: Iterable[Mapping[str, str]]) -> list[str]:
    """Of nodes with these labels."""
    return sorted({site_of(labels).region for labels in nodes} - {""})[: regions_max + 1]


def no_such_region(region: str, there_are: list[str]) -> tuple[str, str]:
    """(what is wrong, what to do)."""
    start = f"start a node with --region {shlex.quote(region[:80])}"
    if not there_are:
        return f"no node stands in region {region[:80]}: the nodes of this cluster name no regions", start
    near = get_close_matches(region[:80], there_are, 1)
    return (
        f"no node stands in region {region[:80]}; the cluster has {', '.join(there_are)}",
        f"{start}, or correct the policy" + (f" (did you mean {near[0]}?)" if near else ""),
    )


def lack_of_region(
    state: State, labels: dict[str, str], fitting: Iterable[Member], *, writes: bool
) -> Lack | None:
    """Of an attempt that no worker has slots for. `labels`: required ones; `fitting`: the members that have them, and
    its queue. None: regions are not why."""
    region = labels.get(REGION)
    if region is None:
        regions = sorted({site_of(member.labels).region for member in fitting if member.up})
        lacks = [_closed(state, each, writes=writes) for each in regions]
        if not lacks or None in lacks:
            return None
        lack = min(filter(None, lacks), key=lambda each: bool(each.detail))  # what is over soonest
        return lack._replace(text=f"{lack.text}; no node elsewhere would take it") if lack.detail else lack
    members = state.membership.members.values()
    there = members_in(members, region)
    detail: dict[str, object] = {"region": region}
    if not there:
        there_are = regions_of(member.labels for member in members)
        return Lack("no_region", *no_such_region(region, there_are), detail | {"regions": there_are})
    start = f"thaiyyal-node start --join HOST:PORT --role worker --region {region}"
    if not any(member.slots for member in there):
        what = (
            "only a witness"
            if all(site_of(each.labels).is_witness for each in there)
            else "no node with slots"
        )
        text = f"region {region} has {what}, and nothing runs there"
        return Lack("no_worker", text, f"start a worker: {start}", detail)
    if (closed := _closed(state, region, writes=writes)) is not None:
        return closed._replace(to_change=closed.to_change and f"{closed.to_change}; {OR_PREFER}")
    if not any(member.up for member in there):
        nodes = "its only node is" if len(there) == 1 else f"all its {len(there)} nodes are"
        change = f"it goes on when the region is back (thaiyyal-node regions); {OR_PREFER}"
        return Lack("region_away", f"region {region} is away: {nodes} down", change, detail)
    return None


def _closed(state: State, region: str, *, writes: bool) -> Lack | None:
    regions, detail = state.regions, dict[str, object](region=region)
    if (drained := regions.drained.get(region)) is not None:
        text = f"region {region} is drained{f' by {drained.by}' if drained.by else ''}, and gets no new tasks"
        return Lack("region_drained", text, f"thaiyyal-node regions undrain {region}", detail)
    drill = regions.drill
    if drill is not None and drill.region != region and writes and not regions.takes_writes(region):
        text = (
            f"the drill of region {drill.region} holds all writes for a moment, so that none is left in doubt"
        )
        return Lack("region_drill", text, "", {})
    if drill is None or drill.region != region or (not writes and drill.phase == "preparing"):
        return None
    left = "" if drill.until is None or drill.phase != "silent" else f" of {drill.for_s:g} s"
    text = f"region {region} is in a drill{left}" + (", and gets no writes until it ends" if writes else "")
    change = f"it goes on when the drill ends; to end it now: thaiyyal-node regions drill {region} --end"
    return Lack("region_drill", text, change, detail)
