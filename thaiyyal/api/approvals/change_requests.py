"""Waits for the approval of calls, as configured by `Client(approval=ApprovalOptions(wait=True))`.

A call that needs approval returns the id of a change request. The client polls that request until the call has been
executed, and then returns the call's response as usual.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.approvals.decisions import (
    ApprovalCalls,
    ChangeRequest,
    poll_delays_s,
    wait_for_stored_response,
)
from thaiyyal.errors import ApiError, ApprovalRequired, ClientError, Unreachable, Untrusted

_TRUNCATION_SAFE_PATHS: Final = ("/v1/workflows", "/v1/dead-letters:")
"""Paths whose truncated response is enough to describe the result."""
_resends_max: Final = 5
"""The most resends of a call that other rules keep deferring. Then `ApprovalRequired` is raised."""
_COLLECTION_PATHS: Final = re.compile(r"/v1/(queues|breakers)(?=/)")
"""Collections that return all of their items when one item is changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApprovalOptions:
    """Options for calls that need approval, which by default raise `ApprovalRequired` immediately."""

    wait: bool = False  # wait for the decision; raises `ChangeRequestNotExecuted` unless approved
    timeout_s: float | None = None  # limit for each wait; then raises `ApprovalRequired`
    urgent: str | None = None  # reason to proceed before approval, if the rule has `@urgent`
    # called when a wait starts or its approvers change
    on_wait: Callable[[ApprovalRequired], None] | None = None
    on_end: Callable[[ChangeRequest], None] | None = None  # called once the outcome is known


class ChangeRequestNotExecuted(ClientError):
    """Raised if a change request was rejected, withdrawn, voided or expired. The call has had no effect.

    `change_request` has the details.
    """

    def __init__(self, decision: ChangeRequest) -> None:
        super().__init__(f"{decision.id} was not executed: {decision.end_text}")
        self.change_request = decision


class ResponseLost(ClientError):
    """Raised if an approved call was executed but its response is lost. Resending it would run it twice."""

    def __init__(self, decision: ChangeRequest) -> None:
        super().__init__(
            f"{decision.id} was executed, but its response is unavailable; do not resend the call"
        )
        self.change_request = decision


class ChangeRequestWaiter:
    """Follows the change requests of one connection until their calls have a response."""

    def __init__(self, connection: ClusterConnection, when: ApprovalOptions) -> None:
        self._connection = connection
        self._decisions = ApprovalCalls(connection)
        self._options = when

    async def answer(
        self, held: ApprovalRequired, method: str, path: str, send: Callable[[], Awaitable[Any]]
    ) -> Any:
        """Return the eventual response of a call that needs approval. `send` resends the call.

        Raises `ApprovalRequired`, `ChangeRequestNotExecuted` or `ResponseLost`.
        """
        when = self._options
        if not when.wait and when.urgent is None and await self._is_pending(held):
            raise held
        deadline = None if when.timeout_s is None else time.monotonic() + when.timeout_s
        decision, sends = await self._wait_until_settled(held, deadline), 0
        while decision.is_to_be_sent:
            try:
                response = await send()
            except ApprovalRequired as again:  # another rule requires approval
                if again.request != decision.id and (done := await self._poll(decision.id)).was_done:
                    with suppress(ClientError):  # it duplicates a call whose response was lost
                        await self._decisions.withdraw(again.request)
                    raise ResponseLost(done) from None
                sends += 1
                if sends >= _resends_max:
                    raise
                decision = await self._wait_until_settled(again, deadline)
            else:
                self._notify_end(decision)
                return response
        decision = await wait_for_stored_response(self._decisions, decision)
        self._notify_end(decision)
        if not decision.was_done:
            raise ChangeRequestNotExecuted(decision)
        return await self._full_response(decision, method, path)

    async def _is_pending(self, pending: ApprovalRequired) -> bool:
        """Return whether the request is pending. A reused idempotency key can name one that is long decided."""
        try:
            return not (await self._decisions.get(pending.request)).is_settled
        except ClientError:
            return True

    async def _wait_until_settled(self, pending: ApprovalRequired, deadline: float | None) -> ChangeRequest:
        """Wait until the call has been executed, must be resent, or can no longer be executed."""
        not_urgent = await self._request_urgent(pending)
        announced: tuple[str, ...] = ()
        delays = poll_delays_s()
        while not (decision := await self._poll(pending.request)).is_settled:
            is_open = decision.status == "waiting"
            waits = ApprovalRequired({**decision.raw, "request": decision.id}, not_urgent=not_urgent)
            left_s = float("inf") if deadline is None else deadline - time.monotonic()
            if left_s <= 0 or (is_open and not self._options.wait):
                raise waits
            if is_open and waits.waits_for != announced and self._options.on_wait is not None:
                self._options.on_wait(waits)
                announced, not_urgent = waits.waits_for, ""
            await asyncio.sleep(min(next(delays), left_s))
        return decision

    async def _request_urgent(self, pending: ApprovalRequired) -> str:
        """Request an urgent override if one is configured. Return why it failed, or an empty string."""
        if self._options.urgent is None or not pending.waits_for:
            return ""
        try:
            await self._decisions.break_glass(pending.request, reason=self._options.urgent)
        except ApiError as refusal:
            # a conflict means that it is already decided
            return "" if refusal.code == "conflict" else refusal.detail or refusal.title
        except Unreachable as error:  # it may have succeeded, which polling will show
            return str(error)
        return ""

    async def _poll(self, request: str) -> ChangeRequest:
        """Fetch a change request with extra retries, so that a long wait survives a node restart."""
        budget = self._connection.patience()
        while True:
            try:
                return await self._decisions.get(request)
            except (Unreachable, ApiError) as error:
                is_transient = (
                    error.status >= 500 if isinstance(error, ApiError) else not isinstance(error, Untrusted)
                )
                if not is_transient or not await budget.rest(0.0):
                    raise

    def _notify_end(self, decision: ChangeRequest) -> None:
        if self._options.on_end is not None:
            self._options.on_end(decision)

    async def _full_response(self, decision: ChangeRequest, method: str, path: str) -> Any:
        """Return the full response of an executed call.

        The cluster stores only the short fields of a long response. The rest is read from the current state of the
        resource.
        """
        if decision.response is None:
            if method == "DELETE":
                return None
            raise ResponseLost(decision)
        body = decision.response["body"]
        if decision.response.get("whole", True) or path.startswith(_TRUNCATION_SAFE_PATHS):
            return body
        source = _resource_path(method, path, body)
        if source is None:
            raise ResponseLost(decision)
        try:
            return {**body, **await self._connection.call("GET", source)}
        except ApiError as refusal:
            raise ResponseLost(decision) from refusal


def _resource_path(method: str, path: str, body: Mapping[str, Any]) -> str | None:
    """Return the path for reading the resource that a call responded with, or None if it is unknown."""
    if method == "PUT":
        return path
    if "id" in body and "workflow_id" in body:
        return f"/v1/executions/{body['id']}"
    if path.startswith("/v1/schedules/") and "revision" in body:
        return path.rpartition("/")[0]
    found = _COLLECTION_PATHS.match(path)
    return found[0] if found is not None else None
