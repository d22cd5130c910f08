"""Leader queries and mutations for region drains and drills."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.authorization.caller import resolve_actor
from node.cluster.rpc.queries import Mutation, OnceKey
from node.errors import NotFound, Problem, RequestInvalid, Unavailable
from node.features.regions import state
from node.features.regions.drain_status import RegionDrainView, drain_view
from node.features.regions.drills.controller import drill_controller_of
from node.features.regions.drills.views import DrillView, drill_view
from node.features.regions.partition_survey import PartitionSurvey
from node.features.regions.rows import Drill, RegionTables, drill_s_max, drill_s_min

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class RegionOperations(Struct, frozen=True, array_like=True):
    """The cluster's region drains and drills."""

    drains: list[RegionDrainView]  # Sorted by region name.
    drills: list[DrillView]  # Newest first; only the first can be running.


def region_operations(leader: Coordinator) -> RegionOperations:
    """Return the drains and drills. On a follower, this gives the stored rows without their progress."""
    regions = RegionTables(leader.state)
    return RegionOperations(
        [drain_view(leader, region) for region in sorted(regions.drained)],
        [drill_view(leader, drill) for drill in reversed(regions.drills.values())],
    )


class DrainRegionMutation(Mutation[RegionDrainView], frozen=True, tag=461):
    """Drains or undrains a region. Repeating it only reports the progress. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    region: str
    on: bool = True

    async def execute(self, leader: Coordinator, in_doubt: bool) -> RegionDrainView:
        survey = leader.singleton(PartitionSurvey)
        if self.on and self.region not in RegionTables(leader.state).drained:
            await survey.check_drain(self.region)
        await leader.commands.propose(state.DrainRegion(self.region, self.on, resolve_actor()[0]))
        return await survey.with_progress(drain_view(leader, self.region))


class StartDrillMutation(Mutation[DrillView], frozen=True, tag=462):
    """Starts a drill, and returns while it is being prepared.

    Raises `RequestInvalid`, `NotFound` or `Conflict`.
    """

    allowed_callers = "any node"
    region: str
    for_s: float
    operation: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> DrillView:
        if not drill_s_min <= self.for_s <= drill_s_max:
            text = (
                f"a drill must last from {drill_s_min:g} s to {drill_s_max / 60:g} min, not {self.for_s:g} s"
            )
            raise RequestInvalid(text, problems=[Problem("for_s", text)])
        controller = drill_controller_of(leader)
        if controller is None:
            raise Unavailable("the leader is starting or stopping; try again")
        return drill_view(
            leader, await controller.start(self.region, self.for_s, resolve_actor()[0], self.operation)
        )


class StopDrillMutation(Mutation[DrillView], frozen=True, tag=463):
    """Stops a drill, and returns once that decision is committed. Raises `NotFound`."""

    allowed_callers = "any node"
    region: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> DrillView:
        try:
            drill: Drill = await leader.commands.propose(state.StopDrill(self.region, resolve_actor()[0]))
        except NotFound:
            last = RegionTables(leader.state).last_drill
            if not in_doubt or last is None or last.region != self.region:
                raise
            drill = last
        return drill_view(leader, drill)
