"""From the nodes and what was measured to a row for each region, and the verdict. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.shortfall import Outlook
from node.cluster.survival import Vote, fatal_regions
from node.features.regions.draining import DrainView
from node.features.regions.drills.viewing import DrillView
from node.sites import Site

Status = Literal["up", "partly_up", "down", "silent"]


class Stand(NamedTuple):
    """A node."""

    id: str
    site: Site
    is_up: bool
    votes: bool | None  # None: the node that was asked has no log, and no leader to tell it


class Seen(Struct, frozen=True):
    """What the leader knows beside its members; without `leader_id`, what the node that was asked knows."""

    leader_id: str | None = None
    round_trips_s: dict[str, dict[str, float]] = {}
    commit_s: float | None = None
    tasks_per_s: dict[str, float] | None = None
    home: str = ""
    drains: list[DrainView] = []
    drills: list[DrillView] = []  # newest first
    is_silent: bool = False  # the node that was asked, in a drill; its `drills` may not say so yet

    @property
    def drill(self) -> DrillView | None:
        """The one that runs."""
        return self.drills[0] if self.drills and self.drills[0].phase != "ended" else None


class Row(NamedTuple):
    """A region."""

    name: str
    status: Status
    nodes: int
    nodes_up: int
    voters: int | None
    voters_up: int | None
    witnesses: int | None
    leads: bool
    home: bool
    tasks_per_s: float | None
    round_trips_s: Mapping[str, float]
    drain: DrainView | None


class Picture(NamedTuple):
    """All of them; none if no node names one."""

    rows: list[Row]
    survives_any_loss: bool | None  # None: nobody leads
    fatal: list[str]
    verdict: str
    missing: Sequence[str] = ()  # until any loss is survived; these three as `Outlook` has them
    warnings: Sequence[str] = ()
    plans: Sequence[str] = ()


def picture_of(stands: Sequence[Stand], seen: Seen, outlook: Outlook | None, *, here: str) -> Picture:
    """`outlook`: the autopilot's; a leader of an earlier release has none. `here`: the region of the node that was
    asked. Regions with most voters come first."""
    seen = seen if outlook is None else replace(seen, home=outlook.home)
    names = {stand.site.region for stand in stands}
    rows = [_row(name, [each for each in stands if each.site.region == name], names, seen) for name in names]
    rows.sort(key=lambda row: (-(row.voters or 0), row.witnesses or 0, not row.name, row.name))
    if not any(names):
        return Picture([], None if seen.leader_id is None else False, [], "no node names a region")
    if seen.leader_id is None:
        return Picture(rows, None, [], _without_leader(rows, seen, here))
    if outlook is None:
        fatal = fatal_regions(Vote(s.site.region, s.is_up, s.site.is_witness) for s in stands if s.votes)
        return Picture(rows, not fatal, fatal, _verdict(fatal, seen))
    missing = outlook.missing if seen.drill is None else ()  # nobody is to start what a drill has silenced
    verdict = _verdict(outlook.fatal, seen)
    return Picture(rows, outlook.survives, outlook.fatal, verdict, missing, outlook.warnings, outlook.plans)


def _row(name: str, there: Sequence[Stand], names: set[str], seen: Seen) -> Row:
    up = sum(stand.is_up for stand in there)
    status: Status = "up" if up == len(there) else "partly_up" if up else "down"
    drill = seen.drill
    if drill is not None and drill.region == name:
        is_coming_back = drill.phase == "returning" and not up
        status = "silent" if drill.phase == "silent" or is_coming_back else status
    voters = None if any(stand.votes is None for stand in there) else [each for each in there if each.votes]
    return Row(
        name=name,
        status=status,
        nodes=len(there),
        nodes_up=up,
        voters=None if voters is None else len(voters),
        voters_up=None if voters is None else sum(stand.is_up for stand in voters),
        witnesses=None if voters is None else sum(stand.site.is_witness for stand in voters),
        leads=any(stand.id == seen.leader_id for stand in there),
        home=bool(name) and name == seen.home,
        tasks_per_s=None if seen.tasks_per_s is None else seen.tasks_per_s.get(name, 0.0),
        round_trips_s={to: took for to, took in seen.round_trips_s.get(name, {}).items() if to in names},
        drain=next((drain for drain in seen.drains if drain.region == name), None),
    )


def _verdict(fatal: Sequence[str], seen: Seen) -> str:
    if not fatal:
        return "survives the loss of any region"
    drill = seen.drill
    during = f" while the drill of {drill.region} runs" if drill and drill.phase != "preparing" else ""
    return f"does not survive the loss of {_listed(fatal, 'or')}{during}"


def _without_leader(rows: Sequence[Row], seen: Seen, here: str) -> str:
    text = f"no leader answers: this is what a node {f'in {here}' if here else 'without a region'} sees"
    if seen.is_silent:
        return f"{text}, which is silent in a drill"
    unseen = [row.name for row in rows if not row.nodes_up]
    if not unseen:
        return text
    alone = len(unseen) == len(rows) - 1
    why = f"; either {here or 'it'} is cut off, or all others are lost" if alone else ""
    return f"{text}, and it reaches no node of {_listed(unseen, 'or')}{why}"


def _listed(regions: Sequence[str], word: str) -> str:
    *first, last = [region or "the nodes without a region" for region in regions]
    return f"{', '.join(first)} {word} {last}" if first else last
