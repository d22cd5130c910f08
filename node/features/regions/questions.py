"""What people ask the leader to do with a region, and how far that is."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.caller import who_asks
from node.cluster.questions import Change, OnceKey, Question
from node.coordinator.state.levels import REGIONS_LEVEL
from node.coordinator.state.regions import Drill, drill_s_max, drill_s_min
from node.errors import NotFound, Problem, RequestInvalid, Unavailable
from node.features.regions import state
from node.features.regions.draining import DrainView, drain_view
from node.features.regions.drills.leading import conductor_of
from node.features.regions.drills.viewing import DrillView, drill_view

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class Doings(Struct, frozen=True, array_like=True):
    """What is done with regions."""

    drains: list[DrainView]  # of the drained ones, by name
    drills: list[DrillView]  # newest first; only the first may run


def doings(leader: Coordinator) -> Doings:
    """Also of a replica that does not lead: it knows the rows, and not how far things are."""
    regions = leader.state.regions
    return Doings(
        [drain_view(leader, region) for region in sorted(regions.drained)],
        [drill_view(leader, drill) for drill in reversed(regions.drills.values())],
    )


class GetDoings(Question[Doings], frozen=True, tag=1):
    """Drains and drills."""

    method = "engine.region_doings"
    asked_by = "any node"

    async def answer(self, leader: Coordinator) -> Doings:
        return doings(leader)


class DrainRegion(Change[DrainView], frozen=True, tag=461):
    """The same again changes nothing, and tells how far it is. Raises NotFound, Conflict."""

    asked_by = "any node"
    region: str
    on: bool = True

    async def answer(self, leader: Coordinator, in_doubt: bool) -> DrainView:
        await leader.propose(state.DrainRegion(self.region, self.on, who_asks()[0]))
        return drain_view(leader, self.region)


class BeginDrill(Change[DrillView], frozen=True, tag=462):
    """Answered when it is being prepared. Raises RequestInvalid, NotFound, Conflict."""

    asked_by = "any node"
    region: str
    for_s: float
    operation: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> DrillView:
        leader.check_level(REGIONS_LEVEL)
        if not drill_s_min <= self.for_s <= drill_s_max:
            text = f"a drill lasts {drill_s_min:g} s to {drill_s_max / 60:g} min, not {self.for_s:g} s"
            raise RequestInvalid(text, problems=[Problem("for_s", text)])
        conductor = conductor_of(leader)
        if conductor is None:
            raise Unavailable("the node that leads is starting or stopping; ask again")
        return drill_view(
            leader, await conductor.begin(self.region, self.for_s, who_asks()[0], self.operation)
        )


class StopDrill(Change[DrillView], frozen=True, tag=463):
    """Answered when the nodes of the region are to speak again. Raises NotFound."""

    asked_by = "any node"
    region: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> DrillView:
        try:
            drill: Drill = await leader.propose(state.StopDrill(self.region, who_asks()[0]))
        except NotFound:
            last = leader.state.regions.last_drill
            if not in_doubt or last is None or last.region != self.region:
                raise
            drill = last
        return drill_view(leader, drill)
