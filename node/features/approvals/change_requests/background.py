"""Stores API calls that need four-eyes approval, and executes them once they are approved.

The node that receives the last approval executes the call immediately. If that node fails, the leader finds the call
and executes it.

A call with a secret in its body or response is never executed automatically. The requester sends it again.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from contextlib import suppress
from typing import Final, Self

import msgspec
from cachetools import FIFOCache
from msgspec.structs import replace

from node.api.audit.call_reports import describe_failed_reply, is_internal_error
from node.api.auth.authentication import AuthenticatedIdentity
from node.api.call import Call
from node.api.change_requests.business_keys import without_business_keys
from node.api.change_requests.capture import CallReplayer, CapturedCall, capture_call
from node.api.requests.idempotency import idempotency_key_chars_max
from node.api.responses.replies import AnyReply
from node.api.server import ApiServer
from node.api.shared.execution_ids import resolve_execution_id
from node.authorization.caller import DRY_RUN, Caller, acting_as
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.security.login_cache import LoginClaims
from node.coordinator.state.auth.change_requests import AGREED
from node.coordinator.state.auth.target_versions import EXECUTIONS
from node.errors import AgreementNeeded, Conflict, ThaiyyalError
from node.features.approvals.change_requests.classified_bodies import decrypt_request_body, protect_call
from node.features.approvals.change_requests.partition_logins import PartitionLoginReporter
from node.features.approvals.change_requests.queries import (
    EndChangeRequestMutation,
    GetApprovedChangeRequest,
    GetChangeRequestStatus,
    GetRowVersion,
    HandOverChangeRequestMutation,
    ListUnexecutedChangeRequests,
    ReportLogin,
    RequireMoreApprovalsMutation,
    StoreCallResponseMutation,
    SubmitChangeRequest,
)
from node.features.approvals.change_requests.render import decode_stored_call, encode_response, waiting_reply
from node.features.approvals.change_requests.state import EraseChangeRequestKeys
from node.features.approvals.change_requests.views import ChangeRequestView
from node.supervision.supervisor import report_fault
from node.system.beat import until_beat

log = logging.getLogger(__name__)

POLL_S: Final = 5.0
EXECUTE_TIMEOUT_S: Final = 20.0
"""The time limit for executing a call, while the last approver waits. An execution that it started continues."""
REPORT_AGAIN_S: Final = 30.0
"""The interval at which the same login is reported again, because the leader may have changed."""
_KEYS_PER_COMMAND: Final = 500
_REPORTED_LOGINS_MAX: Final = 10_000
_RETRYABLE_STATUSES: Final = frozenset({408, 429, 503, 507})
"""HTTP statuses after which the call is retried later."""


class _Keyed(msgspec.Struct):
    idempotency_key: str | None = None
    key: str | None = None


class ChangeRequestService(BackgroundService):
    """Stores and executes change requests for the API. The protocol is in node/api/change_requests/capture.py."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        return cls(node.call_leader, node.coordinator)

    def __init__(self, call_leader: LeaderCaller, coordinator: Coordinator | None) -> None:
        self._call_leader = call_leader
        self._coordinator = coordinator
        self._api: CallReplayer | None = None
        self._loop = asyncio.get_running_loop()
        self._reported_logins: FIFOCache[str, tuple[AuthenticatedIdentity, float]] = FIFOCache(
            _REPORTED_LOGINS_MAX
        )
        self._partition_logins = PartitionLoginReporter()

    def open(self, api: CallReplayer) -> None:
        """Attach the API server that executes approved calls."""
        self._api = api
        self._call_leader = api.node.call_leader  # This one follows a tenant that moves during a call.

    # ---- incoming calls ------------------------------------------------------------------------------------

    async def hold(self, call: Call, error: AgreementNeeded) -> AnyReply:
        """Store a call as a change request, or execute it if it is an approved call that was sent again."""
        stored_call, row = await self._with_target_row(
            call,
            await without_business_keys(
                call, await capture_call(call.request, call.route, call.server.bodies)
            ),
        )
        route, key = (
            call.route,
            call.request.headers.get("Idempotency-Key") or _idempotency_key_in(call, stored_call.body),
        )
        is_sent_again = route.is_secret or route.is_node_local
        shown = stored_call
        if is_sent_again:
            node = str(call.node.facts().get("node_id", ""))
            headers = (("Node", node),) if route.is_node_local else ()
            shown = stored_call._replace(body=await _shown_body(call, stored_call.body), headers=headers)
        fingerprint = shown.fingerprint()
        body, fingerprint, encrypted_body, keys = await protect_call(call, shown, fingerprint)
        handler = (await call.locate(call.caller)).handler
        remote_version = await _row_version(call, handler) if handler is not call.server else None
        view = await self._call_leader(
            SubmitChangeRequest(
                shown.operation,
                f"{shown.method} {shown.target}",
                shown.content_type,
                body,
                error.thing,
                error.rules,
                call.node.authenticator.has_external_identities,
                f"{key}/{fingerprint}" if key and not is_sent_again else "",
                (),
                call.caller.tenant,
                row,
                fingerprint if is_sent_again else "",
                encrypted_body,
                keys,
                remote_version,
            )
        )
        if is_sent_again and view.status == AGREED:
            return await self._execute_resent(view, stored_call, call.caller)
        return waiting_reply(view)

    async def _with_target_row(
        self, call: Call, stored_call: CapturedCall
    ) -> tuple[CapturedCall, tuple[str, str]]:
        """Return the call and the (table, name) of the row that it targets.

        A partial execution id is expanded, because it could later match a different execution.
        """
        table, _, parameter = call.route.row.partition(" ")
        name = call.parameters[parameter] if parameter else ""
        if table != EXECUTIONS:
            return stored_call, (table, name)
        id = await resolve_execution_id(self._call_leader, name)
        return stored_call._replace(target=stored_call.target.replace(f"/{name}/", f"/{id}/", 1)), (table, id)

    async def _execute_resent(
        self, view: ChangeRequestView, stored_call: CapturedCall, caller: Caller
    ) -> AnyReply:
        """Execute an approved call that the requester has sent again. If it fails, they may send it once more."""
        assert self._api is not None, "the API listens"
        try:
            view = await self._load_approved(caller.tenant, view.number)
        except Conflict as error:
            await self._void(view.number, error.message)
            raise
        try:
            reply = await self._api.repeat(stored_call, _approved_caller(caller, view))
        except AgreementNeeded as error:
            return waiting_reply(
                await self._call_leader(RequireMoreApprovalsMutation(view.number, error.rules))
            )
        if reply.status < 400:
            with suppress(ThaiyyalError):  # the requester must get the secret even if this fails
                await self._call_leader(EndChangeRequestMutation(view.number, "done"))
        return reply

    # ---- approved calls ------------------------------------------------------------------------------------

    async def execute(self, tenant: str, number: int) -> str:
        """Execute an approved change request, and return a readable outcome. Transient failures are retried later."""
        assert self._api is not None, "the API listens"
        try:
            view = await self._load_approved(tenant, number)
        except Conflict as error:
            with acting_as(_node_caller(tenant)):
                return await self._void(number, error.message)
        if view.is_sent_again:
            return f"approved: {view.caller.subject} must send the request again"
        caller = _approved_caller(view.caller, view)
        with acting_as(view.caller):
            try:
                async with asyncio.timeout(EXECUTE_TIMEOUT_S):
                    reply = await self._api.repeat(decode_stored_call(view), caller)
            except TimeoutError:
                return await self._describe_retry(number, f"it took more than {EXECUTE_TIMEOUT_S:g} s")
            except AgreementNeeded as error:
                return await self._require_more_approvals(view, error)
            if reply.status < 400:
                with suppress(Conflict):  # most calls were already recorded as done by their own command
                    await self._call_leader(EndChangeRequestMutation(number, "done"))
            elif reply.status in _RETRYABLE_STATUSES or is_internal_error(reply):
                return await self._describe_retry(number, describe_failed_reply(reply))
            with suppress(ThaiyyalError):  # the call is done even if its response is not stored
                await self._call_leader(
                    StoreCallResponseMutation(
                        number, caller.change_request_attempt, encode_response(reply), tenant
                    )
                )
            if reply.status >= 400:
                return await self._void(number, describe_failed_reply(reply))
        log.info(
            "executed an approved change request",
            extra={"event": "decisions.done", "number": number},
        )
        return f"done ({reply.status})"

    async def claim(self, call: Call, handler: ApiServer) -> None:
        """Mark a call's change request as executed. If the other partition is down, the approval is not used up."""
        await self._call_leader(HandOverChangeRequestMutation(await _row_version(call, handler)))

    async def current_state(self, view: ChangeRequestView) -> object:
        """Return the state that the call would replace. This skips access rules, which the leader has
        already checked.
        """
        assert self._api is not None, "the API listens"
        return await self._api.before(decode_stored_call(view), _node_caller(view.caller.tenant))

    async def _load_approved(self, tenant: str, number: int) -> ChangeRequestView:
        with acting_as(_node_caller(tenant)):
            view = await self._call_leader(GetApprovedChangeRequest(tenant, number))
        if view.encrypted_body and self._api is not None:
            with acting_as(None):  # decrypted only to execute it, and shown to nobody
                view = await decrypt_request_body(self._api.node.opening, view)
        if view.encrypted_body:
            raise Conflict("classified data in the request is erased")
        return view

    async def _require_more_approvals(self, view: ChangeRequestView, error: AgreementNeeded) -> str:
        if {required.rule for required in view.asked}.issuperset(error.rules):
            return await self._void(view.number, error.message)
        try:
            more = await self._call_leader(RequireMoreApprovalsMutation(view.number, error.rules))
        except Conflict as conflict:
            return await self._void(view.number, conflict.message)
        if more.status == AGREED:  # the existing approvals satisfy the new rules too
            return await self.execute(view.caller.tenant, view.number)
        return f"still waiting: {error.message}"

    async def _describe_retry(self, number: int, reason: str) -> str:
        if await self._call_leader(GetChangeRequestStatus(number)) != AGREED:
            return f"executed, but then an error occurred: {reason}"
        return f"it could not be executed yet: {reason}"

    async def _void(self, number: int, reason: str) -> str:
        try:
            await self._call_leader(EndChangeRequestMutation(number, "void", reason))
        except Conflict:  # another node or the requester already ended it
            return await self._call_leader(GetChangeRequestStatus(number))
        return f"void: {reason}"

    async def run(self) -> None:
        """Run the background tasks until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._partition_logins.run(), name="logins")
            await self._finish_approved()

    async def _finish_approved(self) -> None:
        """While leading, execute approved calls that were left unfinished, and erase the keys of ended ones."""
        while True:
            await until_beat(POLL_S)
            if self._coordinator is None or not self._coordinator.is_leading or self._api is None:
                continue
            try:
                for tenant, number in await self._call_leader(ListUnexecutedChangeRequests()):
                    await self._retry(tenant, number)
                await _erase_ended_keys(self._coordinator)
            except ThaiyyalError as error:
                _log_delay(error)

    async def _retry(self, tenant: str, number: int) -> None:
        """Execute one change request, and log any error so that it does not block the others."""
        try:
            await self.execute(tenant, number)
        except ThaiyyalError as error:
            _log_delay(error)
        except Exception as error:
            report_fault(error)
            log.exception(
                "could not execute an approved change request",
                extra={"event": "decisions.fault", "tenant": tenant, "number": number},
            )

    # ---- claims from identity providers --------------------------------------------------------------------

    def is_news(self, login: AuthenticatedIdentity) -> bool:
        """Return whether a login's claims should be reported to the leader, and if so, record them as reported."""
        reported, now = self._reported_logins.get(login.subject), self._loop.time()
        if (
            reported is not None
            and reported[1] > now
            and (reported[0] == login or reported[0].issued_at > login.issued_at)
        ):
            return False
        self._reported_logins[login.subject] = login, now + REPORT_AGAIN_S
        return True

    async def pass_on(self, login: AuthenticatedIdentity) -> None:
        """Report a login's roles and groups to the leader of every partition."""
        claims = LoginClaims(login.subject, login.roles, login.groups, login.issued_at)
        if self._api is not None:
            self._partition_logins.add(self._api.node.partitions, claims)
        try:
            async with asyncio.timeout(POLL_S):
                await self._call_leader(ReportLogin(claims))
        except ThaiyyalError, TimeoutError:
            # retry sooner, on the user's next call
            self._reported_logins[login.subject] = (
                login,
                self._loop.time() + POLL_S,
            )


async def _row_version(call: Call, handler: ApiServer) -> str:
    """Return the version of the call's target in the partition that handles the call."""
    table, _, parameter = call.route.row.partition(" ")
    query = GetRowVersion(call.caller.tenant, table, call.parameters[parameter] if parameter else "")
    with acting_as(None):
        return await handler.node.call_leader(query)


async def _erase_ended_keys(leader: Coordinator) -> None:
    now = leader.cluster_clock.now()
    ended = [
        key
        for key, request in leader.state.requests.items()
        if request.encrypted_body and request.is_over(now) and leader.serves(key[0])
    ]
    if ended:
        await leader.commands.propose(EraseChangeRequestKeys(ended[:_KEYS_PER_COMMAND]))


async def _shown_body(call: Call, body: bytes) -> bytes:
    """Return the body that approvers see for a call that must be sent again.

    Raises any error that would reject the call even with approval.
    """
    route = call.route
    if route.redact_body is None:
        return b"" if route.has_secret_body else body
    caller = replace(call.caller, permission=route.permission_name, agreed=(DRY_RUN,))
    with acting_as(caller):
        return await route.redact_body(Call(call.request, route, call.parameters, call.server, caller), body)


def _idempotency_key_in(call: Call, body: bytes) -> str:
    """Return the idempotency key in a request body, or ""."""
    if call.route.body is None:
        return ""
    try:
        found = msgspec.json.decode(body, type=_Keyed)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return ""
    return (found.idempotency_key or found.key or "")[:idempotency_key_chars_max]


def _approved_caller(caller: Caller, view: ChangeRequestView) -> Caller:
    """Return the requester's identity with the approvals attached, for one attempt to execute the call."""
    return replace(
        caller,
        agreed=tuple(required.rule for required in view.asked),
        change_request=view.number,
        change_request_attempt=secrets.token_hex(8),
        request_id=f"rq-{view.number}",
    )


def _node_caller(tenant: str) -> Caller:
    return Caller("node", tenant, "admin", "local", everywhere=True, wants_masks=True)


def _log_delay(error: ThaiyyalError) -> None:
    log.warning(
        "the execution of approved change requests is delayed",
        extra={"event": "decisions.wait", "error": error.message},
    )
