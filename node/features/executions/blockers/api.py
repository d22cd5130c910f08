"""The route that lists the blockers: /v1/blockers."""

from __future__ import annotations

from typing import Final

from node.api.call import Call
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.partitions import query_partitions
from node.authorization.permissions import Permission
from node.features.executions.blockers.queries import ListBlockers
from node.features.executions.blockers.report import Blockers, merge_blockers

TAG: Final = "executions"


@Route("GET /v1/blockers", "listBlockers", Permission.READ, problems=(503,), resource=CHECKED_ON_LOOKUP)
async def blockers(call: Call) -> Blockers:
    """List everything that rejects new executions or keeps accepted work from starting.

    Blockers that need action come first. A caller with a role in all tenants gets the blockers of all tenants.
    """
    tenant = None if call.caller.everywhere else call.caller.tenant
    results = await query_partitions(call, ListBlockers(), tenant=tenant)
    return merge_blockers(results.found, results.problems)
