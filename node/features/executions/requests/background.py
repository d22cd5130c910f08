"""Serves the requests of `execution_request` steps on each node, with the same leader operations as the API.

The sender and its tenant come from the attempt, never from the runner. The caller is `execution:ID`. It has no role,
so it reads no classified data and decides no approval, and it appears in the history and in the audit log.
"""

from __future__ import annotations

from typing import Final

import msgspec

from node.api.shared.queries import SendSignalByKey, SendSignalToStep
from node.authorization.caller import EXECUTION, Caller, acting_as
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.payloads.queries import GetValueClassification
from node.coordinator.state.audit.audit_records import ReportedCall
from node.errors import Conflict, Forbidden, RequestInvalid, ThaiyyalError, Unavailable, WrongPartition
from node.features.executions.control.queries import CancelExecution
from node.features.executions.requests.queries import FindRequestTarget, RequestTarget
from node.language import codec
from node.language.v2.steps.execution_requests import ExecutionRequest
from node.worker.broker.access_broker import AccessSession

successors_max: Final = 100
"""The most executions that one request follows, through restarts or while a business key changes hands."""


class RequestRefused(ThaiyyalError):
    """A definite error whose code is the detail code that the API would report."""

    definite = True

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code  # type: ignore[misc]


class ExecutionRequests(BackgroundService):
    """Provides the access broker's requests of the kind `execution`."""

    def __init__(self, node: NodeContext) -> None:
        super().__init__(node)
        node.access_broker.register_provider("execution", self._serve)

    async def _serve(self, session: AccessSession, step: str, text: str) -> bytes:
        try:
            request = msgspec.json.decode(text, type=ExecutionRequest)
        except (msgspec.MsgspecError, UnicodeError) as error:
            raise RequestRefused("invalid_data", f"the request is malformed: {error}") from None
        sender = session.key[0]
        caller = Caller(f"{EXECUTION}:{sender}", session.tenant, "", EXECUTION, wants_masks=True)
        try:
            with acting_as(caller):
                return await self._follow(sender, request)
        except Forbidden as error:
            target = request.execution.partition("/")[0]  # A business key may be personal data.
            action = f"{request.action}Execution"
            self._node.report_audit_event(ReportedCall(caller.as_logged(), action, target, error.code))
            raise
        except RequestInvalid as error:
            raise RequestRefused(error.detail_code, error.message) from None
        except WrongPartition as error:  # The tenant is moving, so a later attempt succeeds.
            raise Unavailable(error.message) from None

    async def _follow(self, sender: str, request: ExecutionRequest) -> bytes:
        """Send a request to the execution that it names, or to the one that has taken its place."""

        async def find(address: str) -> RequestTarget:
            signal = request.name if request.action == "signal" else ""
            return await self._node.call_leader(FindRequestTarget(sender, address, request.workflow, signal))

        target, is_key = await find(request.execution), "/" in request.execution
        for _ in range(successors_max):
            try:
                return await self._send(request, target)
            except Conflict, RequestInvalid:
                now = await find(request.execution if is_key else target.id)
                if now.successor and not is_key:
                    now = await find(now.successor)
                if now.id != target.id:
                    target = now
                elif request.action == "cancel" and now.has_ended:  # An earlier attempt may have ended it.
                    return codec.encode({"execution_id": target.id})
                else:
                    raise
        raise Conflict(
            f"the execution has restarted more than {successors_max} times; address it as WORKFLOW/KEY"
        )

    async def _send(self, request: ExecutionRequest, target: RequestTarget) -> bytes:
        call_leader, id = self._node.call_leader, target.id
        if request.action == "cancel":
            await call_leader(CancelExecution(id, str(codec.decode(request.payload) or "")))
        elif request.action == "signal":
            await self._check_classes(request, target)
            kind = SendSignalByKey if "/" in request.execution else SendSignalToStep
            id = (await call_leader(kind(id, request.name, request.payload, f"{EXECUTION}/{request.key}"))).id
        return codec.encode({"execution_id": id})

    async def _check_classes(self, request: ExecutionRequest, target: RequestTarget) -> None:
        """Refuse a payload that its receiver would store without one of its data classes."""
        if not request.payload_classes or target.has_ended:
            return
        found = await self._node.call_leader(GetValueClassification(target.id, signal=request.name))
        if missing := sorted(set(request.payload_classes).difference(found.lock.classes if found else ())):
            raise RequestRefused(
                "class_missing",
                f"the payload has the data class {missing[0]}, which {request.action} {request.name} of execution "
                f"{target.id} lacks; add {request.name!r} to the `classes` of that workflow",
            )
