"""Leader queries and mutations for a tenant's default failure handler and its pending failures."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Struct

from node.api.shared.notifications import check_notify_workflow
from node.authorization.caller import resolve_actor
from node.authorization.permissions import Permission
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.security.authorizer import workflow_of
from node.features.triggers.failure_handlers import state as tables
from node.schema.json_fields import Doc, NullIfEmpty, Timestamp, schema_name
from thaiyyal.api.workflows.names import split_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LISTED_MAX: Final = 100


@schema_name("UnhandledFailure")
class UnhandledFailureView(Struct, frozen=True, array_like=True):
    """A failed execution whose handler could not be started yet."""

    execution_id: str
    failed_at: Timestamp
    handler: str
    problem: str


@schema_name("FailureHandler")
class FailureHandlerView(Struct, frozen=True, array_like=True):
    """A tenant's default failure handler, and the failures for which no handler has started."""

    workflow: Annotated[NullIfEmpty[str], Doc("The default failure handler, or null if there is none.")]
    changed_by: Annotated[NullIfEmpty[str], Doc("The user on whose behalf the default handler starts.")]
    pending: Annotated[int, Doc("The number of failures whose handler has not started yet.")]
    unhandled: Annotated[
        list[UnhandledFailureView], Doc("The oldest 100 failures whose handler cannot start.")
    ]
    given_up: Annotated[int, Doc("The number of failures whose handler was never started.")]
    last_given_up: Annotated[NullIfEmpty[str], Doc("The ID of the last such execution.")]
    truncated: Annotated[bool, Doc("Whether `unhandled` omits newer failures.")] = False


class GetFailureHandler(Query[FailureHandlerView], frozen=True, tag=1):
    """Returns the tenant's default failure handler, and the unhandled failures that the caller may read."""

    method = "engine.failure_handlers"
    allowed_callers = "any node"
    tenant: str

    async def execute(self, leader: Coordinator) -> FailureHandlerView:
        rows, unhandled = tables.PENDING_FAILURES.of(leader.state), list[UnhandledFailureView]()
        ids = sorted(rows.ids.get(self.tenant, ()))
        async for id in scan_in_chunks(ids):
            row = rows.get((self.tenant, id))
            if row and row.problem and leader.authorizer.may(Permission.READ, workflow_of(row.workflow)):
                unhandled.append(UnhandledFailureView(row.execution_id, row.at, row.handler, row.problem))
            if len(unhandled) > _LISTED_MAX:
                break
        own = tables.settings_of(leader.state, self.tenant)
        return FailureHandlerView(
            own.default,
            own.changed_by,
            len(ids),
            unhandled[:_LISTED_MAX],
            own.given_up,
            own.last_given_up,
            len(unhandled) > _LISTED_MAX,
        )


class PutFailureHandler(Mutation[None], frozen=True, tag=500):
    """Sets the default failure handler, or removes it if `workflow` is empty. Raises NotFound or RequestInvalid."""

    allowed_callers = "any node"
    tenant: str
    workflow: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        by = resolve_actor("")[0] if self.workflow else ""
        if self.workflow:
            leader.authorizer.check_workflow(split_name(self.workflow)[0], also=Permission.START)
            await check_notify_workflow(
                leader, self.tenant, self.workflow, tables.SAMPLE_INPUTS, sender="A failure", field="workflow"
            )
        await leader.commands.propose(tables.SetDefaultFailureHandler(self.tenant, self.workflow, by))
