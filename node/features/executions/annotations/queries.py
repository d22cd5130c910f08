"""Reads the annotations of the workflow versions that can receive a value."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.leader.versions.registry import find_registered
from node.schema.json_fields import Doc
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class Annotations(Struct, frozen=True):
    """The Python types of inputs and signals."""

    versions: Annotated[
        list[dict[str, Any]],
        Doc("One object for each version that can get the value. It is empty for plain data."),
    ]
    has_ended: Annotated[bool, Doc("Whether the execution has ended.")] = False


class GetAnnotations(Query[Annotations], frozen=True):
    """Returns the annotations of an execution's workflow, or of a registered one. It needs feature level 21."""

    method = "engine.annotations"
    allowed_callers = "any node"
    tenant: str
    workflow_id: str = ""
    version: VersionPin = None
    execution_id: str = ""

    async def execute(self, leader: Coordinator) -> Annotations:
        x = (await leader.executions.live_or_ended(self.execution_id))[0] if self.execution_id else None
        if x is not None and self.version is None:
            found = [await leader.definition_cache.compiled(await leader.definitions.payload_of(x), x.plan)]
        else:
            id = self.workflow_id if x is None else x.workflow_id
            versions = find_registered(leader.state, self.tenant, id).versions_for(self.version)
            found = [await leader.workflows.compiled_version(each) for each in versions]
        described = [{} if each.types is None else each.types.python for each in found]
        return Annotations(described, x is not None and bool(x.status))
