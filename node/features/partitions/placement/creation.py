"""Validates the settings of a new partition, and chooses its first voters. The module is pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from node.cluster.partitions.directory import Partition
from node.coordinator.state.cluster.members import ClusterMember
from node.errors import Conflict, Problem, RequestInvalid
from node.features.partitions.placement.balance import NodeLoads
from node.identity.sites import no_such_region, regions_of, site_of

FIRST_VOTERS_MAX: Final = 32
"""The number of preferred nodes that a partition's row lists. It covers several nodes in each region."""
_REGIONS_MIN: Final = 3


def can_vote(member: ClusterMember) -> bool:
    """Return whether a member could get a vote now."""
    return member.up and member.role == "voter" and not member.draining


def possible_leaders(members: Iterable[ClusterMember]) -> dict[str, str]:
    """Return the region of each member that could get a vote and lead now."""
    sites = {member.id: site_of(member.labels) for member in members if can_vote(member)}
    return {id: site.region for id, site in sites.items() if not site.is_witness}


def place_partition(
    wanted: Partition, members: Collection[ClusterMember], loads: NodeLoads, default_voters: int
) -> Partition:
    """Return the partition with its home region, founder and first voters. Raises `RequestInvalid` or `Conflict`.

    A cluster whose `default` has fewer than three voters survives nothing either, so one node is then enough.
    """
    _check_regions(wanted, regions_of(member.labels for member in members))
    leaders = {id: region for id, region in possible_leaders(members).items() if wanted.allows(region)}
    if wanted.survive == "region":
        _check_region_survival(wanted, members, set(leaders.values()), default_voters)
    needed = 3 if wanted.survive == "node" and default_voters >= 3 else 1
    counts = Counter(leaders.values())
    founders = [
        id for id, region in leaders.items() if wanted.home in ("", region) and counts[region] >= needed
    ]
    if not founders:
        raise Conflict(_describe_shortage(wanted, counts, needed))
    founder = min(founders, key=lambda id: (loads.leads[id], loads.votes[id], id))
    home = leaders[founder]
    ranked = sorted(leaders, key=lambda id: (id != founder, leaders[id] != home, loads.votes[id], id))
    return replace(wanted, home=home, founder=founder, first_voters=tuple(ranked[:FIRST_VOTERS_MAX]))


def _check_regions(wanted: Partition, known: list[str]) -> None:
    def invalid(field: str, text: str) -> RequestInvalid:
        return RequestInvalid(text, problems=[Problem(field, text)], status=400)

    named = [("within", region) for region in wanted.within] + [("home", wanted.home)] * bool(wanted.home)
    for field, region in named:
        if region not in known:
            problem, _ = no_such_region(region or '""', known)
            raise invalid(field, f"{problem}. Correct --{field}, or first start nodes with that --region")
    if wanted.home and not wanted.allows(wanted.home):
        regions = ", ".join(wanted.within)
        raise invalid(
            "home", f"the home region {wanted.home} must be one of the regions of --within ({regions})"
        )
    if wanted.survive == "region" and 0 < len(wanted.within) < _REGIONS_MIN:
        raise invalid(
            "within",
            f"--survive region needs voters in three regions, but --within names only {len(wanted.within)}. "
            "Add regions to --within, or use --survive node",
        )


def _check_region_survival(
    wanted: Partition, members: Iterable[ClusterMember], leading: set[str], default_voters: int
) -> None:
    voting = list(filter(wanted.allows, regions_of(member.labels for member in members if can_vote(member))))
    if len(voting) < _REGIONS_MIN or len(leading) < 2:
        found = f"There are such nodes in {', '.join(voting)}" if voting else "No such node has a region"
        raise Conflict(
            "--survive region needs live nodes with the voter role in three regions, and only one of those "
            f"regions may have just a witness. {found}. Add nodes "
            "(thaiyyal-node start --join … --region NAME), or use --survive node"
        )
    if default_voters == 1:
        raise Conflict(
            "--survive region needs several voters, but the cluster has only one. Wait until `thaiyyal-node "
            "status` shows three, and do not start the nodes with --voters 1"
        )


def _describe_shortage(wanted: Partition, counts: Counter[str], needed: int) -> str:
    nodes = "a live node" if needed == 1 else f"{needed} live nodes"
    region = wanted.home or max(sorted(counts), key=counts.__getitem__, default="")
    where = f" in {wanted.home}" if wanted.home else " in one region" if region else ""
    found = f"{region} has {counts[region]}" if region else f"there are {counts[region]}"
    other = ", or use --survive region" if region and needed > 1 else ""
    return (
        f"the partition {wanted.name} needs {nodes} with the voter role{where}, not counting witnesses and "
        f"draining nodes, but {found}. Add nodes (thaiyyal-node start --join …){other}"
    )
