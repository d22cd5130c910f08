"""The routes /v1/workflows/{id}/annotations and /v1/executions/{id}/annotations."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from node.api.call import Call
from node.api.requests.short_ids import execution_id_of
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.features.executions.annotations.queries import Annotations, GetAnnotations
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Doc

TAG: Final = "executions"

Version = Annotated[Annotated[str, Meta(max_length=200)] | None, Doc("A version number or a label.")]


@Route(
    "GET /v1/workflows/{id}/annotations",
    "getWorkflowAnnotations",
    Permission.START,
    problems=(400, 404, 503),
    resource="Workflow id",
    is_dry_run=True,
)
async def of_workflow(call: Call, *, version: Version = None) -> Annotations:
    """Get the Python types that a new execution would expect. The Python client converts its values for them."""
    return await _annotations(call, version, workflow_id=call.parameters["id"])


@Route(
    "GET /v1/executions/{id}/annotations",
    "getExecutionAnnotations",
    Permission.OPERATE,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def of_execution(call: Call, *, version: Version = None) -> Annotations:
    """Get the Python types that an execution expects, or that its fork on `version` would expect."""
    return await _annotations(call, version, execution_id=await execution_id_of(call))


async def _annotations(
    call: Call, version: str | None, workflow_id: str = "", execution_id: str = ""
) -> Annotations:
    if call.node.level() < LEVEL_0_24:  # No workflow has annotations yet.
        return Annotations([{}])
    pin = int(version) if version and version.isdecimal() and len(version) < 19 else version
    return await call.call_leader(GetAnnotations(call.caller.tenant, workflow_id, pin, execution_id))
