"""The routes of breakpoints in a cluster that has members of an earlier release."""

from __future__ import annotations

from node.features.debugging.breakpoints import api
from tests.support.nodes.api_server import serve
from tests.support.nodes.embedded_node import Tenant
from tests.transcripts import transcribed


async def test_below_their_feature_level_all_routes_say_to_upgrade(tenant: Tenant) -> None:
    async with serve(tenant, level=lambda: api.BREAKPOINTS_LEVEL - 1) as served:
        for route in (api.add, api.list_all, api.get, api.extend, api.remove, api.continue_execution):
            body = {"workflow_id": "order", "step": "charge"} if route is api.add else None
            async with served.http.request(route.method, route.path.format(id="0" * 26), json=body) as answer:
                problem = await answer.json()
                assert (answer.status, problem["code"], problem["detail"]) == (409, "conflict", transcribed())
