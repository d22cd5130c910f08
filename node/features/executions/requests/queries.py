"""Leader queries for the requests that a workflow function sends to other executions."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from msgspec import Struct

from node.api.shared.key_addresses import unknown_key_error
from node.api.shared.updates import UpdateView, get_update
from node.authorization.caller import acting_as
from node.cluster.rpc.queries import Query
from node.coordinator.leader.reads.key_lookup import find_by_key
from node.coordinator.state.executions.execution import Execution
from node.errors import Forbidden, NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class RequestTarget(Struct, frozen=True, array_like=True):
    """The execution that an address names. `successor` is set if it has restarted."""

    id: str
    successor: str = ""
    has_ended: bool = False


class FindRequestTarget(Query[RequestTarget], frozen=True):
    """Looks up the receiver of an `ExecutionRequest`, and checks the access rules. Raises NotFound or Forbidden."""

    method = "engine.request_target"
    allowed_callers = "any node"
    sender: str
    address: str
    workflow: str = ""
    signal: str = ""

    async def execute(self, leader: Coordinator) -> RequestTarget:
        sender = (await leader.executions.live_or_ended(self.sender))[0]
        id, (workflow, is_key, key) = self.address, self.address.partition("/")
        if is_key:  # The rules come first, so that the response does not reveal a key.
            self._check(leader, sender, workflow)
            with acting_as(None):
                id = key and await find_by_key(leader, sender.tenant, workflow, key, self.signal)
            if not id:
                raise unknown_key_error(self.address)
        try:
            x = (await leader.executions.live_or_ended(id))[0]
        except NotFound:  # The text may be a business key.
            raise NotFound("no execution has this ID; for a business key, write WORKFLOW/KEY") from None
        self._check(leader, sender, x.workflow_id)
        return RequestTarget(x.id, x.saga.restarted_as if x.status and x.saga else "", bool(x.status))

    def _check(self, leader: Coordinator, sender: Execution, workflow: str) -> None:
        if self.workflow not in ("", workflow):
            raise Forbidden(f"this call can reach only the executions of workflow {self.workflow}")
        if reason := leader.deferred_starts.why_no_request(sender, workflow):
            raise Forbidden(reason)


class ReadUpdateReply(Query[UpdateView], frozen=True):
    """Returns an update with its classified reply decrypted, if the node itself is the caller."""

    method = "engine.update_reply"
    allowed_callers = "any node"
    is_whole: ClassVar[bool] = True
    tenant: str
    execution_id: str
    name: str
    key: str

    async def execute(self, leader: Coordinator) -> UpdateView:
        return await get_update(leader, self.execution_id, self.name, self.key, 0.0)
