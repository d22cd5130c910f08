"""Routes under /v1/failure-handler."""

from __future__ import annotations

from msgspec import Struct

from node.api.call import Call
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.requests.workflow_names import WorkflowName
from node.api.responses.problems import invalid_value
from node.api.router import Route
from node.authorization.permissions import Permission
from node.features.triggers.failure_handlers.queries import (
    FailureHandlerView,
    GetFailureHandler,
    PutFailureHandler,
)
from thaiyyal.api.workflows.names import format_pinned_name, split_name


class FailureHandlerBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `PUT /v1/failure-handler`. `workflow` may have a version or label, as in `alert@8`."""

    workflow: WorkflowName


@Route("GET /v1/failure-handler", "getFailureHandler", Permission.READ, problems=(503,))
async def get_failure_handler(call: Call) -> FailureHandlerView:
    """Get the tenant's default failure handler, and the failures for which no handler has started."""
    return await call.call_leader(GetFailureHandler(call.caller.tenant))


@Route("PUT /v1/failure-handler", "putFailureHandler", Permission.ACCESS, problems=(404, *CREATE_PROBLEMS))
async def put_failure_handler(call: Call, body: FailureHandlerBody) -> FailureHandlerView:
    """Set the workflow that starts when a top-level execution fails, unless its workflow has `policy.on_failure`."""
    try:
        workflow = format_pinned_name(*split_name(body.workflow))
    except ValueError as error:
        raise invalid_value("workflow", str(error)) from None
    await call.call_leader(PutFailureHandler(call.caller.tenant, workflow))
    return await call.call_leader(GetFailureHandler(call.caller.tenant))


@Route("DELETE /v1/failure-handler", "deleteFailureHandler", Permission.ACCESS, problems=(409, 503))
async def delete_failure_handler(call: Call) -> None:
    """Remove the tenant's default failure handler. Earlier failures still start it."""
    await call.call_leader(PutFailureHandler(call.caller.tenant, ""))
