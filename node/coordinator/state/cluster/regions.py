"""What has been decided about regions: which are drained, which is home, and drills. From feature level 19 on.

A region is no row: it is there as long as a member names it (node/sites.py). All rows here belong to the cluster, and
speak of its nodes: a backup has none of them, as it has no members. Field order is the format on disk; times are
cluster time. The bounds decide inside `apply`: another number is another rule.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.tables import Rows, SingleRowTable, Table
from node.sites import site_of

drills_kept_max: Final = 20
"""The oldest is forgotten."""
drill_s_min: Final = 10.0
"""A shorter silence would be over before the others have surely noticed it."""
drill_s_max: Final = 3600.0
"""For so long the cluster may have no vote to spare."""

DrillPhase = Literal["preparing", "silent", "returning", "ended"]
DrillOutcome = Literal["", "completed", "stopped", "ended_early", "called_off"]
"""`completed`: it lasted its time. `stopped`: a person ended it. `ended_early`: another region faltered, or the silent
spoke again by themselves. `called_off`: nobody fell silent."""
DrillWriteState = Literal["free", "ending", "ended"]
"""Of the whole cluster. A change of leader leaves those in doubt that are out, so before the two of a drill none is
handed out (`ending`) until none is left (`ended`)."""


class RegionDrain(Struct, array_like=True, frozen=True):
    """Since when a region gets no tasks and does not lead, and whose wish that is. It belongs to the cluster."""

    since: float
    by: str = ""


class HomeRegion(Struct, array_like=True, frozen=True):
    """Where the leader stands, as the autopilot has chosen it. It belongs to the cluster."""

    region: str = ""  # "": none is chosen
    since: float = 0.0


class Drill(Struct, array_like=True, frozen=True):
    """One drill, from the request to its report. It belongs to the cluster."""

    number: int
    region: str
    for_s: float
    by: str
    asked_at: float
    leader_before: str
    voters_before: tuple[str, ...]
    up_before: tuple[str, ...]  # members of the region
    relied_on: tuple[str, ...] = ()  # voters elsewhere that worked
    regions_before: tuple[str, ...] = ()  # the others, as far as a member was up there
    operation: str = ""  # tells a repetition of the request
    phase: DrillPhase = "preparing"
    writes: DrillWriteState = "free"
    held_at: float = 0.0  # since when they are not free
    silent_at: float | None = None  # when its nodes were told to fall silent
    returned_at: float | None = None  # from when they were not told to go on any more
    ended_at: float | None = None
    outcome: DrillOutcome = ""  # from `returning` on
    reason: str = ""  # of the outcome, in words
    pause_s: float | None = None  # for how long nobody decided; None: not measured
    took_over: str = ""  # the node that led after the pause; "": the leader stayed
    took_over_region: str = ""
    tasks_repeated: int | None = None  # that its nodes had when they fell silent; None: not counted
    not_as_before: tuple[str, ...] = ()  # at the end, in words

    @property
    def until(self) -> float | None:
        """When the silence is to end."""
        return None if self.silent_at is None else self.silent_at + self.for_s


class RegionTables:
    """Owner of the tables. `revision` grows with each change."""

    __slots__ = ("drained", "drills", "home", "revision")

    def __init__(self) -> None:
        self.drained: Rows[str, RegionDrain] = Rows()
        self.drills: Rows[int, Drill] = Rows()  # by number, oldest first
        self.home = HomeRegion()
        self.revision = 0  # in this process; not replicated

    @property
    def last_drill(self) -> Drill | None:
        """Running or not."""
        return self.drills[next(reversed(self.drills))] if self.drills else None

    @property
    def drill(self) -> Drill | None:
        """The one that runs."""
        last = self.last_drill
        return last if last is not None and last.phase != "ended" else None

    def takes_tasks(self, region: str) -> bool:
        """May a task be handed to a node there?"""
        return region not in self.drained

    def takes_writes(self, region: str) -> bool:
        """And a write? Not from the request of its drill to the end of that, nor while a drill holds all."""
        drill = self.drill
        is_blocked = drill is not None and (drill.region == region or drill.writes != "free")
        return region not in self.drained and not is_blocked

    @property
    def blocks_writes(self) -> bool:
        """Does a drill keep all writes of the cluster from being handed out?"""
        return (drill := self.drill) is not None and drill.writes != "free"

    @property
    def no_writes_in_flight(self) -> bool:
        """Is it certain that no worker has one? Then a new leader need not ask."""
        return (drill := self.drill) is not None and drill.writes == "ended"

    def put_drained(self, region: str, row: RegionDrain | None) -> None:
        """None: it is not."""
        if row is None:
            self.drained.drop(region)
        else:
            self.drained[region] = row
        self.revision += 1

    def put_home(self, region: str, now: float) -> HomeRegion:
        """The same again changes nothing."""
        if region != self.home.region:
            self.home = HomeRegion(region, now)
            self.revision += 1
        return self.home

    def put_drill(self, drill: Drill) -> Drill:
        """A new one, or the running one as it is now."""
        self.drills[drill.number] = drill
        if len(self.drills) > drills_kept_max:
            del self.drills[next(iter(self.drills))]
        self.revision += 1
        return drill

    def reset_after_recovery(self, now: float) -> None:
        """The cluster goes on from one voter's log. Wherever that one stands, it must lead and run tasks."""
        for region in list(self.drained):
            self.put_drained(region, None)
        self.put_home("", now)
        if (drill := self.drill) is not None:
            if not drill.outcome:
                outcome: DrillOutcome = "called_off" if drill.phase == "preparing" else "ended_early"
                drill = replace(drill, outcome=outcome, reason="the cluster was recovered from one voter")
            self.put_drill(replace(drill, phase="ended", writes="free", ended_at=now))

    def check_invariants(self) -> None:
        """Raise AssertionError where the tables contradict themselves."""
        drills = list(self.drills.values())
        assert [drill.number for drill in drills] == sorted(self.drills)
        assert len(drills) <= drills_kept_max
        assert all(drill.phase == "ended" for drill in drills[:-1]), "two drills run"
        assert all(drill.outcome and drill.reason for drill in drills if drill.phase == "ended")


def members_in(members: Iterable[ClusterMember], region: str) -> list[ClusterMember]:
    """Those that stand there, by id."""
    found = [member for member in members if site_of(member.labels).region == region]
    return sorted(found, key=lambda member: member.id)


DRAINED: Final = Table(
    "drained_regions",
    "name TEXT, row BLOB",
    Rows[str, RegionDrain],
    home="cluster",
    at="regions.drained",
    is_copied=False,
)
DRILLS: Final = Table(
    "drills",
    "number INTEGER, row BLOB",
    Rows[int, Drill],
    home="cluster",
    at="regions.drills",
    is_copied=False,
)
HOME: Final = SingleRowTable(
    "home_region", "row BLOB", HomeRegion, home="cluster", at="regions.home", is_copied=False
)
