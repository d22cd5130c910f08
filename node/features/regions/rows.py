"""The replicated state of regions: drains, the home region, and failover drills.

A region has no row of its own, and exists as long as a member names it (node/identity/sites.py). All rows here
describe the cluster's nodes, so backups omit them, like the members.

Field order is the on-disk format, and times are cluster time. `apply` enforces the limits below, so changing one
changes the rules of the state machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.state import State
from node.coordinator.state.tables import Columns, Rows, SharedRows, Table, TableOwner
from node.identity.sites import site_of

drills_kept_max: Final = 20
"""The number of drills that are retained. The oldest is deleted."""
drill_s_min: Final = 10.0
"""The minimum length of a drill. The other regions might not notice a shorter outage."""
drill_s_max: Final = 3600.0
"""The maximum length of a drill, during which the cluster may be unable to lose another voter."""

DrillPhase = Literal["preparing", "silent", "returning", "ended"]
DrillOutcome = Literal["", "completed", "stopped", "ended_early", "called_off"]
"""The way in which a drill ended.

- `completed`: It ran for its full duration.
- `stopped`: A person ended it.
- `ended_early`: Another region had problems, or the silenced nodes resumed on their own.
- `called_off`: No node was silenced.
"""
DrillWriteState = Literal["free", "ending", "ended"]
"""The cluster-wide state of write tasks during a drill.

A leader change leaves in-flight writes in doubt. So before each of a drill's two leader changes, dispatching of writes
stops (`ending`) until none is in flight (`ended`).
"""


class RegionDrain(Struct, array_like=True, frozen=True):
    """Records when a region was drained, and by whom. A drained region gets no tasks and does not lead."""

    since: float
    by: str = ""


class HomeRegion(Struct, array_like=True, frozen=True):
    """The region that the autopilot has chosen for the leader."""

    region: str = ""  # "": none is chosen
    since: float = 0.0


class Drill(Struct, array_like=True, frozen=True):
    """One failover drill of the cluster, from its request to its report."""

    number: int
    region: str
    for_s: float
    by: str
    asked_at: float
    leader_before: str
    voters_before: tuple[str, ...]
    up_before: tuple[str, ...]  # members of the region
    relied_on: tuple[str, ...] = ()  # healthy voters in other regions
    regions_before: tuple[str, ...] = ()  # other regions that had a member up
    operation: str = ""  # identifies a repeated request
    phase: DrillPhase = "preparing"
    writes: DrillWriteState = "free"
    held_at: float = 0.0  # since when writes are blocked
    silent_at: float | None = None  # when its nodes were told to fall silent
    returned_at: float | None = None  # when the silence was no longer renewed
    ended_at: float | None = None
    outcome: DrillOutcome = ""  # from `returning` on
    reason: str = ""  # explains the outcome
    pause_s: float | None = None  # time without a working leader; None: not measured
    took_over: str = ""  # the node that led after the pause; "": the leader stayed
    took_over_region: str = ""
    tasks_repeated: int | None = None  # tasks on its nodes when they fell silent; None: not counted
    not_as_before: tuple[str, ...] = ()  # describes what had not recovered at the end

    @property
    def until(self) -> float | None:
        """The time at which the silence is due to end."""
        return None if self.silent_at is None else self.silent_at + self.for_s


class _CountedRows[K, R](Rows[K, R]):
    """Rows that count their changes in this process, so that the leader can detect them cheaply."""

    __slots__ = ("changes",)

    def __init__(self) -> None:
        super().__init__()
        self.changes = 0

    def __setitem__(self, key: K, row: R) -> None:
        super().__setitem__(key, row)
        self.changes += 1

    def __delitem__(self, key: K) -> None:
        super().__delitem__(key)
        self.changes += 1


class DrainRows(_CountedRows[str, RegionDrain]):
    """The drained regions, by name."""

    __slots__ = ()

    def reset_after_recovery(self, now: float) -> None:
        """Clear all drains. The recovered voter must lead and run tasks, whichever region it is in."""
        for region in list(self):
            del self[region]


class HomeRows(Rows[int, HomeRegion]):
    """The home region, in one row with the key 1. There is no row until a region is chosen."""

    __slots__ = ()

    @property
    def current(self) -> HomeRegion:
        """The home region, whose name is "" if none is chosen."""
        return self.get(1, HomeRegion())

    def put(self, region: str, now: float) -> HomeRegion:
        """Set the home region. Setting the same region again changes nothing."""
        if region != self.current.region:
            self[1] = HomeRegion(region, now)
        return self.current

    def reset_after_recovery(self, now: float) -> None:
        self.put("", now)


class DrillRows(_CountedRows[int, Drill]):
    """The drills by number, oldest first."""

    __slots__ = ()

    def reset_after_recovery(self, now: float) -> None:
        """End the running drill, if there is one."""
        drill = next((each for each in self.values() if each.phase != "ended"), None)
        if drill is None:
            return
        if not drill.outcome:
            outcome: DrillOutcome = "called_off" if drill.phase == "preparing" else "ended_early"
            drill = replace(drill, outcome=outcome, reason="the cluster was recovered from one voter")
        self[drill.number] = replace(drill, phase="ended", writes="free", ended_at=now)

    def check_invariants(self) -> None:
        """Raise `AssertionError` if the tables are inconsistent."""
        drills = list(self.values())
        assert [drill.number for drill in drills] == sorted(self)
        assert len(drills) <= drills_kept_max
        assert all(drill.phase == "ended" for drill in drills[:-1]), "two drills run"
        assert all(drill.outcome and drill.reason for drill in drills if drill.phase == "ended")


class _HomeTable(Table[HomeRows]):
    """The table of the home region. Like a `SingleRowTable`, it writes its row in every flush."""

    def take(self, state: TableOwner) -> tuple[list[Columns], list[Columns]]:
        rows = self.of(state)
        rows.changed = dict.fromkeys(rows)
        return super().take(state)


class _LastDrill(SharedRows):
    """Shares only the most recent drill, which is the one that may be running."""

    def select(self, table: Table[Any], state: Any) -> Mapping[Any, Any]:
        drill = RegionTables(state).last_drill
        return {} if drill is None else {drill.number: drill}

    def write(self, table: Table[Any], state: Any, key: Any, row: Any) -> None:
        rows = table.of(state)
        for number in [each for each in rows if each != key and row is not None]:
            del rows[number]
        super().write(table, state, key, row)


DRAINED: Final = Table(
    "drained_regions", "name TEXT, row BLOB", DrainRows, home="cluster", shared=True, is_copied=False
)
DRILLS: Final = Table(
    "drills", "number INTEGER, row BLOB", DrillRows, home="cluster", shared=_LastDrill(), is_copied=False
)
HOME: Final = _HomeTable(
    "home_region", "one INTEGER, row BLOB", HomeRows, home="cluster", shared=False, is_copied=False
)


class RegionTables:
    """A live view of the drains, the drills and the home region in one state."""

    __slots__ = ("drained", "drills", "follows_drill_of", "state")

    def __init__(self, state: State, follows_drill_of: Callable[[str], bool] | None = None) -> None:
        """Create the view. It hides a running drill of a region for which `follows_drill_of` is false."""
        self.follows_drill_of = follows_drill_of
        self.state = state
        self.drained = DRAINED.of(state)
        self.drills = DRILLS.of(state)

    @property
    def home(self) -> HomeRegion:
        """The home region."""
        return HOME.of(self.state).current

    @property
    def last_drill(self) -> Drill | None:
        """The most recent drill, whether or not it has ended."""
        return self.drills[next(reversed(self.drills))] if self.drills else None

    @property
    def drill(self) -> Drill | None:
        """The running drill, if any."""
        last = self.last_drill
        if last is None or last.phase == "ended":
            return None
        return last if self.follows_drill_of is None or self.follows_drill_of(last.region) else None

    def takes_tasks(self, region: str) -> bool:
        """Return whether tasks may be dispatched to the region."""
        return region not in self.drained

    def takes_writes(self, region: str) -> bool:
        """Return whether write tasks may be dispatched to the region.

        They may not while it is drained, from the request of its drill to the end, or while a drill blocks all writes.
        """
        drill = self.drill
        is_blocked = drill is not None and (drill.region == region or drill.writes != "free")
        return region not in self.drained and not is_blocked

    @property
    def blocks_writes(self) -> bool:
        """Whether a drill blocks the dispatching of all writes in the cluster."""
        return (drill := self.drill) is not None and drill.writes != "free"

    @property
    def no_writes_in_flight(self) -> bool:
        """Whether it is certain that no worker has a write task, so that a new leader need not ask."""
        return (drill := self.drill) is not None and drill.writes == "ended"

    def put_drained(self, region: str, row: RegionDrain | None) -> None:
        """Mark a region as drained, or as not drained if `row` is None."""
        if row is None:
            self.drained.drop(region)
        else:
            self.drained[region] = row

    def put_drill(self, drill: Drill) -> Drill:
        """Add a drill, or update the running one."""
        self.drills[drill.number] = drill
        if len(self.drills) > drills_kept_max:
            del self.drills[next(iter(self.drills))]
        return drill


def members_in(members: Iterable[ClusterMember], region: str) -> list[ClusterMember]:
    """Return the members in a region, sorted by id."""
    found = [member for member in members if site_of(member.labels).region == region]
    return sorted(found, key=lambda member: member.id)
