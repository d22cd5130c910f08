"""The leader's part of a workflow query."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.api.shared.function_waits import catch_up, wait_s_max
from node.api.shared.updates import check_handler, restarts_max
from node.cluster.rpc.queries import Query
from node.coordinator.state.executions.call_history import NEVER
from node.errors import Conflict, RequestInvalid, Unavailable
from node.features.executions.handlers.copies import FunctionCopies
from node.language.v2.steps.code import QUERY
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class QueryReply(Struct, frozen=True, array_like=True):
    """The result of a query, or its error with `code` and `message`."""

    value: Value
    is_error: bool


class QueryFunction(Query[QueryReply], frozen=True):
    """Runs a query handler. With `follows`, an execution that has restarted stands for its successor."""

    method = "engine.workflow_query"
    allowed_callers = "any node"
    masks_credentials = True
    id: str
    name: str
    payload: Value
    follows: bool

    async def execute(self, leader: Coordinator) -> QueryReply:
        id = self.id
        for _ in range(restarts_max):
            x, plan = await leader.executions.live_or_ended(id)
            if x.active or x.is_migrating:
                if not await catch_up(leader, x):
                    raise Unavailable(
                        f"no worker has run the function of execution {id} within {wait_s_max:g} s, so its state is "
                        f"not current; `thaiyyal-node why {id}` shows the cause"
                    )
                x, plan = await leader.executions.live_or_ended(id)
            if self.follows and x.saga is not None and x.saga.restarted_as:
                id = x.saga.restarted_as
                continue
            check_handler(plan, QUERY, self.name)
            if x.calls is None or (x.calls.received == NEVER and x.status != "completed"):
                text = f"the function of execution {id} has not started; `thaiyyal-node why {id}` shows the cause"
                raise RequestInvalid(text, code="query_not_ready", status=409)
            return QueryReply(*await leader.singleton(FunctionCopies).answer(x, self.name, self.payload))
        raise Conflict("the execution keeps restarting; send the query again")
