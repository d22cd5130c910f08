"""Loads the approval that a request names."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import msgspec

from node.api.openapi.schema import TEXT, query
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import invalid_query
from node.api.shared.queries import GetApproval
from node.authorization.caller import acting_as
from node.authorization.permissions import Permission
from node.coordinator.leader.operations.approvals import ApprovalRequestView

if TYPE_CHECKING:
    from node.api.call import Call

PATH_QUERY: Final = query(
    "path", TEXT, "For a step inside loops, the item index in each loop, such as `0,2`."
)
_PATH: Final = re.compile(r"[0-9]{1,15}(?:,[0-9]{1,15}){0,99}")


async def fetch_approval(call: Call) -> ApprovalRequestView:
    """Return the approval that the request names, or raise `NotFound` if the caller cannot see it."""
    return await call.call_leader(await approval_query_of(call))


async def approval_query_of(call: Call) -> GetApproval:
    """Build the leader query for the approval that the request names by `id`, `step` and `PATH_QUERY`."""
    given = call.query().get("path", "")
    if given and _PATH.fullmatch(given) is None:
        raise invalid_query("path", "must be a list of item indexes, such as 0,2")
    with acting_as(msgspec.structs.replace(call.caller, permission=Permission.READ.value)):
        id = await execution_id_of(call)  # resolve a partial id among the executions that the caller may read
    path = tuple(map(int, given.split(","))) if given else ()
    return GetApproval(id, call.parameters["step"], path)
