"""The route that checks the health of every member."""

from __future__ import annotations

import asyncio
import time
from typing import Annotated, Final

from node.api.call import Call
from node.api.router import Route
from node.authorization.permissions import Permission
from node.cluster.admin import MemberView
from node.errors import ThaiyyalError
from node.features.cluster.health.background import HealthService
from node.features.cluster.health.problems import MemberHealth, member_health
from node.schema.json_fields import Envelope

TAG: Final = "cluster"

ClusterHealth = Annotated[list[MemberHealth], Envelope("ClusterHealth", "members")]


@Route("GET /v1/cluster/health", "getClusterHealth", Permission.CLUSTER, problems=(400, 503))
async def health(call: Call) -> ClusterHealth:
    """Check every running member for problems, such as a full disk, a failing service or a stopped partition.

    This also works without a leader. `GET /v1/cluster/members` lists the members that are down.
    """
    call.query()
    reports, views = await asyncio.gather(call.node.service(HealthService).survey(), _members(call))
    if views:  # Gossip briefly lists nodes that were removed, and can miss nodes that the leader reaches.
        reported = {id for id, report in reports.items() if not isinstance(report, str)}
        up = [id for id, view in views.items() if view.status in ("up", "deaf") or id in reported]
        reports = {id: reports.get(id, "gossip does not list it") for id in up}
    now = time.time()
    return [member_health(id, reports[id], views.get(id), now) for id in sorted(reports)]


async def _members(call: Call) -> dict[str, MemberView]:
    """Return the members by ID, or none if this node cannot list them."""
    try:
        return {view.id: view for view in await call.node.admin.members()}
    except ThaiyyalError:
        return {}
