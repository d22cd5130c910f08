"""/v1/regions: where the nodes stand and what that survives; draining a region, and drills."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.idempotency import call_fingerprint
from node.api.responses.problems import ApiError
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.state.cluster.regions import drill_s_max, drill_s_min
from node.coordinator.state.feature_levels import REGIONS_LEVEL
from node.errors import NotFound, Problem
from node.features.regions import queries as q
from node.features.regions.background import RegionService
from node.features.regions.overview.render import SCHEMAS as SCHEMAS
from node.features.regions.overview.render import drain_object, drill_object, regions_object
from node.language.policies.regions import checked_region

TAG: Final = "regions"
TAG_ABOUT: Final = "Where the nodes stand, drains and drills"


class RegionDrainBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/regions/{name}/drain`; `on` false takes a drain back."""

    on: bool = True


class DrillBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/regions/{name}/drill`: for so long its nodes are silent."""

    for_s: Annotated[float, Meta(ge=drill_s_min, le=drill_s_max)]


@Route(
    "GET /v1/regions",
    "getRegions",
    Permission.CLUSTER,
    {200: "Regions"},
    problems=(400, 503),
    is_region_local=True,
)
async def view(call: Call) -> AnyReply:
    """The regions: nodes, voters, round trips, whether the loss of any is survived, drains and drills.

    When no leader answers within three seconds, it is what the node that was asked sees.
    """
    call.query()
    collector = call.node.service(RegionService).collector
    document = regions_object(*await collector.collect(call.node.admin))
    here = {"answered_by": collector.node_id, "answered_in": collector.region, "time": time_text(time.time())}
    return Reply(as_json(document | here))


@Route(
    "POST /v1/regions/{name}/drain",
    "drainRegion",
    Permission.CLUSTER_OPERATE,
    {202: "RegionDrain"},
    body=RegionDrainBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    row="regions name",
)
async def drain(call: Call) -> AnyReply:
    """Move the leader out of a region and give its nodes no new tasks, or take that back; 409 for the last region."""
    fields = await call.read(RegionDrainBody)
    with _with_region_advice():
        view = await call.call_leader(q.DrainRegionMutation(_region(call), fields.on))
    return Reply(as_json(drain_object(view)), status=202)


@Route(
    "POST /v1/regions/{name}/drill",
    "drillRegion",
    Permission.CLUSTER_ADMIN,
    {202: "Drill"},
    body=DrillBody,
    problems=UPDATE_PROBLEMS,
    row="regions name",
)
async def drill(call: Call) -> AnyReply:
    """Let the nodes of a region fall silent for a time, once its writes have ended; 409 if that is not survived now.

    The answer comes while it is being prepared; `drills` of the regions has its phases and its report.
    """
    fields = await call.read(DrillBody)
    with _with_region_advice():
        view = await call.call_leader(
            q.StartDrillMutation(_region(call), fields.for_s, call_fingerprint(call, fields))
        )
    return Reply(as_json(drill_object(view)), status=202)


@Route(
    "DELETE /v1/regions/{name}/drill",
    "endDrill",
    Permission.CLUSTER_OPERATE,
    {202: "Drill"},
    problems=(400, 404, 409, 429, 503, 507),
    row="regions name",
)
async def end_drill(call: Call) -> AnyReply:
    """End the drill of a region before its time; a node of another region has to be asked."""
    with _with_region_advice():
        view = await call.call_leader(q.StopDrillMutation(_region(call)))
    return Reply(as_json(drill_object(view)), status=202)


def _region(call: Call) -> str:
    """Raises ApiError, and Conflict while a leader might not know what is asked."""
    try:
        name = checked_region(call.parameters["name"])
    except ValueError as error:
        raise ApiError("invalid_value", str(error), problems=[Problem("name", str(error))]) from None
    call.check_level(REGIONS_LEVEL, "drains and drills of regions")
    return name


@contextlib.contextmanager
def _with_region_advice() -> Iterator[None]:
    """What is not found here is no execution and no workflow: say where to look."""
    try:
        yield
    except NotFound as error:
        advice = "`thaiyyal-node regions` shows the regions and the drill that runs (`GET /v1/regions`)."
        raise ApiError("not_found", error.message, what_to_do=advice) from error
