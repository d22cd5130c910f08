"""Serves the requests of `execution_request` steps on each node, with the same leader operations as the API.

The sender and its tenant come from the attempt, never from the runner. The caller is `execution:ID`. It has no role,
so it reads no classified data and decides no approval, and it appears in the history and in the audit log.
"""

from __future__ import annotations

from typing import Final

import msgspec

from node.api.shared.queries import GetUpdate, SendSignalByKey, SendSignalToStep, SendUpdate
from node.api.shared.updates import PENDING, UpdateView
from node.authorization.caller import EXECUTION, Caller, acting_as
from node.authorization.tenants import own_tenant
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.payloads.queries import GetValueClassification
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.executions import mailbox as m
from node.errors import Conflict, Forbidden, RequestInvalid, ThaiyyalError, Unavailable, WrongPartition
from node.features.executions.control.queries import CancelExecution
from node.features.executions.requests.queries import FindRequestTarget, ReadUpdateReply, RequestTarget
from node.language import codec
from node.language.v2.steps.execution_requests import ExecutionRequest, payload_bytes_max
from node.values.references import object_of
from node.worker.broker.access_broker import AccessSession

successors_max: Final = 100
"""The most executions that one request follows, through restarts or while a business key changes hands."""
reply_wait_s: Final = 5.0
"""The time for which one call waits for the reply to an update. After that, the function sleeps and asks again."""
_REFERENCE: Final = codec.encode("$payload")  # It stands for a value that is too large for a response.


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
            signal = request.name if request.action in ("signal", "update") else ""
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
        call_leader, id, name = self._node.call_leader, target.id, request.name
        key, is_key = f"{EXECUTION}/{request.key}", "/" in request.execution
        if request.payload_classes and not target.has_ended:
            accepted = await self._classes_of(id, name)
            if missing := _first_missing(request.payload_classes, accepted):
                text = f"the payload has the data class {missing}, which {name} of execution {id} lacks"
                raise RequestRefused(
                    "class_missing", f"{text}; add {name!r} to the `classes` of that workflow"
                )
        if request.action == "cancel":
            await call_leader(CancelExecution(id, str(codec.decode(request.payload) or "")))
        elif request.action == "signal":
            id = (
                await call_leader(
                    (SendSignalByKey if is_key else SendSignalToStep)(id, name, request.payload, key)
                )
            ).id
        elif request.action == "reply":
            return await self._outcome(request, await call_leader(GetUpdate(id, name, key, reply_wait_s)))
        elif request.action == "update":
            if not target.has_ended:
                await self._check_reply_classes(request, id, "was not sent")
            update = SendUpdate(id, name, request.payload, key, wait_s=reply_wait_s, follows=True)
            return await self._outcome(request, await call_leader(update))
        return codec.encode({"execution_id": id})

    async def _outcome(self, request: ExecutionRequest, view: UpdateView) -> bytes:
        """Return the step's result for an update, or raise its error."""
        id, name = view.execution_id, request.name
        if view.status in PENDING:
            return codec.encode({"execution_id": id, "key": request.key})
        if view.note:
            raise RequestRefused(
                "update_interrupted" if view.status == m.INTERRUPTED else "conflict", view.note
            )
        if await self._check_reply_classes(request, id, f"has ended as {view.status}"):
            query = ReadUpdateReply(own_tenant(), id, name, view.key)
            with acting_as(None):  # The runner encrypts the reply again, with the same classes.
                view = await self._node.call_leader(query)
        if len(view.value) > payload_bytes_max or _REFERENCE in view.value:
            text = f"update {name} has ended as {view.status}, but its reply has more than {payload_bytes_max} bytes"
            raise RequestRefused("result_invalid", text)
        if view.status != m.COMPLETED:
            code = "update_rejected" if view.status == m.REJECTED else "update_failed"
            raise RequestRefused(code, str(codec.decode(view.value)["message"]))
        return object_of(
            [(codec.encode("execution_id"), codec.encode(id)), (codec.encode("result"), view.value)]
        )

    async def _check_reply_classes(self, request: ExecutionRequest, id: str, outcome: str) -> bool:
        """Refuse a reply that the sender would store without one of its data classes. Return whether it has any."""
        classes = await self._classes_of(id)
        if missing := _first_missing(classes, request.result_classes):
            raise RequestRefused(
                "class_missing",
                f"update {request.name} {outcome}: its reply can have the data class {missing}; "
                "add the step of this call to the `classes` of this workflow",
            )
        return bool(classes)

    async def _classes_of(self, id: str, handler: str = "") -> tuple[str, ...]:
        """Return the data classes of a signal's or an update's payload, or else all those of the execution."""
        found = await self._node.call_leader(GetValueClassification(id, signal=handler))
        return () if found is None else found.lock.classes


def _first_missing(needed: tuple[str, ...], present: tuple[str, ...]) -> str:
    return min(set(needed).difference(present), default="")
