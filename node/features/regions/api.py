"""Routes for `/v1/regions`: the overview of regions, drains and failover drills."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.idempotency import call_fingerprint
from node.api.responses.problems import ApiError
from node.api.router import Route
from node.authorization.permissions import Permission
from node.errors import NotFound, Problem
from node.features.regions import queries as q
from node.features.regions.background import RegionService
from node.features.regions.drain_status import RegionDrainView
from node.features.regions.drills.views import DrillView
from node.features.regions.overview.responses import RegionsResponse
from node.features.regions.rows import drill_s_max, drill_s_min
from node.language.policies.regions import checked_region

TAG: Final = "regions"
TAG_ABOUT: Final = "Inspect and drain regions, and run failover drills."


class RegionDrainBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A request to drain a region. Set `on` to false to undrain it."""

    on: bool = True


class DrillBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A request for a failover drill. `for_s` is how many seconds the region's nodes are isolated."""

    for_s: Annotated[float, Meta(ge=drill_s_min, le=drill_s_max)]


@Route("GET /v1/regions", "getRegions", Permission.CLUSTER, problems=(400, 503), is_region_local=True)
async def view(call: Call) -> RegionsResponse:
    """Get the regions with their nodes, voters, round-trip times, fault tolerance, drains and drills.

    If no leader responds within three seconds, the response shows the local node's view.
    """
    call.query()
    collector = call.node.service(RegionService).collector
    overview, observed = await collector.collect(call.node.admin)
    return RegionsResponse.of(overview, observed, collector.node_id, collector.region, time.time())


@Route(
    "POST /v1/regions/{name}/drain",
    "drainRegion",
    Permission.CLUSTER_OPERATE,
    statuses=(202,),
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    row="regions name",
)
async def drain(call: Call, body: RegionDrainBody) -> RegionDrainView:
    """Drain or undrain a region.

    A drain moves the leader out of the region, and gives its nodes no new tasks. Draining the last region returns 409.
    """
    with _with_region_advice():
        return await call.call_leader(q.DrainRegionMutation(_region(call), body.on))


@Route(
    "POST /v1/regions/{name}/drill",
    "drillRegion",
    Permission.CLUSTER_ADMIN,
    statuses=(202,),
    problems=UPDATE_PROBLEMS,
    row="regions name",
)
async def drill(call: Call, body: DrillBody) -> DrillView:
    """Start a failover drill, which isolates a region's nodes for a time after their writes have finished.

    Returns 409 if the cluster would not survive that now. The response is sent while the drill is being prepared. Its
    phases and its report appear under `drills` in `GET /v1/regions`.
    """
    with _with_region_advice():
        return await call.call_leader(
            q.StartDrillMutation(_region(call), body.for_s, call_fingerprint(call, body))
        )


@Route(
    "DELETE /v1/regions/{name}/drill",
    "endDrill",
    Permission.CLUSTER_OPERATE,
    statuses=(202,),
    problems=(400, 404, 409, 429, 503, 507),
    row="regions name",
)
async def end_drill(call: Call) -> DrillView:
    """End a region's drill early. Send this request to a node in another region."""
    with _with_region_advice():
        return await call.call_leader(q.StopDrillMutation(_region(call)))


def _region(call: Call) -> str:
    """Return the region name from the path.

    Raises `ApiError`, or `Conflict` if the leader may be too old to know the request.
    """
    try:
        name = checked_region(call.parameters["name"])
    except ValueError as error:
        raise ApiError("invalid_value", str(error), problems=[Problem("name", str(error))]) from None
    return name


@contextlib.contextmanager
def _with_region_advice() -> Iterator[None]:
    """Give `NotFound` errors advice about regions, instead of the default about executions and workflows."""
    try:
        yield
    except NotFound as error:
        advice = "`thaiyyal-node cluster regions list` shows the regions and the running drill (`GET /v1/regions`)."
        raise ApiError("not_found", error.message, what_to_do=advice) from error
