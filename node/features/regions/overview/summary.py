"""Pure functions that summarize each region, and say whether the cluster survives the loss of any one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.membership.survival import RegionVote, fatal_regions
from node.features.regions.autopilot.resilience_report import ResilienceReport
from node.features.regions.drain_status import RegionDrainView
from node.features.regions.drills.views import DrillView
from node.identity.sites import Site

RegionStatus = Literal["up", "partly_up", "down", "silent"]


class RegionNode(NamedTuple):
    """A node's location and status."""

    id: str
    site: Site
    is_up: bool
    votes: bool | None  # None if the local node has no log and cannot reach a leader.


class RegionObservations(Struct, frozen=True):
    """The leader's data about regions, apart from its members. Without `leader_id`, it is the local node's data."""

    leader_id: str | None = None
    round_trips_s: dict[str, dict[str, float]] = {}
    commit_s: float | None = None
    tasks_per_s: dict[str, float] | None = None
    home: str = ""
    drains: list[RegionDrainView] = []
    drills: list[DrillView] = []  # newest first
    is_silent: bool = False  # The local node is isolated in a drill, which `drills` may not show yet.

    @property
    def drill(self) -> DrillView | None:
        """The running drill, if there is one."""
        return self.drills[0] if self.drills and self.drills[0].phase != "ended" else None


class RegionSummary(NamedTuple):
    """The status of one region."""

    name: str
    status: RegionStatus
    nodes: int
    nodes_up: int
    voters: int | None
    voters_up: int | None
    witnesses: int | None
    leads: bool
    home: bool
    tasks_per_s: float | None
    round_trips_s: Mapping[str, float]
    drain: RegionDrainView | None


class RegionsOverview(NamedTuple):
    """The status of all regions. `rows` is empty if no node has a region."""

    rows: list[RegionSummary]
    survives_any_loss: bool | None  # None if there is no leader.
    fatal: list[str]
    verdict: str
    # What is needed to survive any loss. This and the next two fields come from the autopilot.
    missing: Sequence[str] = ()
    warnings: Sequence[str] = ()
    plans: Sequence[str] = ()


def build_overview(
    nodes: Sequence[RegionNode], observed: RegionObservations, outlook: ResilienceReport | None, *, here: str
) -> RegionsOverview:
    """Return the overview, with the regions that have the most voters first.

    `outlook` comes from the autopilot, and is None if the leader did not respond. `here` is the local node's
    region.
    """
    observed = observed if outlook is None else replace(observed, home=outlook.home)
    names = {node.site.region for node in nodes}
    rows = [
        _summarize_region(name, [each for each in nodes if each.site.region == name], names, observed)
        for name in names
    ]
    rows.sort(key=lambda row: (-(row.voters or 0), row.witnesses or 0, not row.name, row.name))
    if not any(names):
        return RegionsOverview([], None if observed.leader_id is None else False, [], "no node has a region")
    if observed.leader_id is None:
        return RegionsOverview(rows, None, [], _without_leader(rows, observed, here))
    if outlook is None:
        fatal = fatal_regions(RegionVote(s.site.region, s.is_up, s.site.is_witness) for s in nodes if s.votes)
        return RegionsOverview(rows, not fatal, fatal, _verdict(fatal, observed))
    # Do not advise replacing nodes that a drill has isolated.
    missing = outlook.missing if observed.drill is None else ()
    verdict = _verdict(outlook.fatal, observed)
    return RegionsOverview(
        rows, outlook.survives, outlook.fatal, verdict, missing, outlook.warnings, outlook.plans
    )


def _summarize_region(
    name: str, region_nodes: Sequence[RegionNode], names: set[str], observed: RegionObservations
) -> RegionSummary:
    up = sum(node.is_up for node in region_nodes)
    status: RegionStatus = "up" if up == len(region_nodes) else "partly_up" if up else "down"
    drill = observed.drill
    if drill is not None and drill.region == name:
        is_coming_back = drill.phase == "returning" and not up
        status = "silent" if drill.phase == "silent" or is_coming_back else status
    voters = (
        None
        if any(node.votes is None for node in region_nodes)
        else [each for each in region_nodes if each.votes]
    )
    return RegionSummary(
        name=name,
        status=status,
        nodes=len(region_nodes),
        nodes_up=up,
        voters=None if voters is None else len(voters),
        voters_up=None if voters is None else sum(node.is_up for node in voters),
        witnesses=None if voters is None else sum(node.site.is_witness for node in voters),
        leads=any(node.id == observed.leader_id for node in region_nodes),
        home=bool(name) and name == observed.home,
        tasks_per_s=None if observed.tasks_per_s is None else observed.tasks_per_s.get(name, 0.0),
        round_trips_s={to: took for to, took in observed.round_trips_s.get(name, {}).items() if to in names},
        drain=next((drain for drain in observed.drains if drain.region == name), None),
    )


def _verdict(fatal: Sequence[str], observed: RegionObservations) -> str:
    if not fatal:
        return "survives the loss of any region"
    drill = observed.drill
    during = f" during the drill of {drill.region}" if drill and drill.phase != "preparing" else ""
    return f"does not survive the loss of {_join_regions(fatal, 'or')}{during}"


def _without_leader(rows: Sequence[RegionSummary], observed: RegionObservations, here: str) -> str:
    text = f"no leader responds: this is the view of a node {f'in {here}' if here else 'without a region'}"
    if observed.is_silent:
        return f"{text}, which is isolated by a drill"
    unreachable = [row.name for row in rows if not row.nodes_up]
    if not unreachable:
        return text
    alone = len(unreachable) == len(rows) - 1
    why = f"; either {here or 'it'} is cut off, or all other regions are down" if alone else ""
    return f"{text}, and it cannot reach any node in {_join_regions(unreachable, 'or')}{why}"


def _join_regions(regions: Sequence[str], conjunction: str) -> str:
    *first, last = [region or "the nodes without a region" for region in regions]
    return f"{', '.join(first)} {conjunction} {last}" if first else last
