"""`client.approvals`: change requests and approval steps.

A policy (`client.access.put_rules`) can require that other people approve an API call. The call then becomes a change
request, such as `rq-17`, which the cluster executes once it is approved. `Client(approval=…)` makes every call wait
for this automatically.

    try:
        await client.register_workflow(workflow, workflow_id="payout")
    except ApprovalRequired as pending:
        await client.approvals.wait(pending.request)

An `approval` step waits for a person to respond:

    for approval in (await client.approvals.list())[1]:
        details = await client.approvals.details(approval.details_id)
        await client.approvals.decide(details, "voucher", {"limit": 50})
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._backoff import Backoff
from thaiyyal._generated.approvals_decisions import ApprovalFields, ApprovalRequests, ChangeRequestFields
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal._transport.paging import Listing, get_pages
from thaiyyal._transport.payloads import upload_if_large
from thaiyyal._transport.values import for_receiver
from thaiyyal.api.approvals.details import (
    ApprovalDetails,
    format_approval_step_id,
    parse_approval_details,
    parse_approval_step_id,
)
from thaiyyal.api.executions.starts import new_idempotency_key
from thaiyyal.models import Execution, parse_execution

FINAL_STATUSES: Final = frozenset({"done", "refused", "withdrawn", "expired", "void"})
"""The final statuses of a change request. `void` means that it was approved but could no longer run."""
_poll_first_s: Final = 0.25
_poll_max_s: Final = 5.0
_response_wait_s: Final = 3.0
"""The time to wait for the stored response of an executed change request.

A node stores the response just after the call, and never does if it crashes in between.
"""
_APPROVAL_PREFIX: Final = "approval:"
_SIGNAL_PREFIX: Final = "signal:"


class ChangeRequest(ChangeRequestFields):
    """An API call that needs, or needed, the approval of other people.

    - `urgent`: the reason for executing it before it was approved.
    - `send_again`: the cluster did not store the call, so the requester must resend it once the status is `agreed`.
    - `response`: the response of the executed call, as `{"status", "body", "whole"}`. Only the requester sees it.
    - `raw`: the object as the API sent it.
    """

    __slots__ = ()

    @property
    def has_ended(self) -> bool:
        """Whether the request has reached a final status."""
        return self.status in FINAL_STATUSES

    @property
    def was_done(self) -> bool:
        """Whether the call was executed. An urgent call may still await approval, or have been rejected later."""
        went_ahead = self.urgent is not None and self.status in ("waiting", "refused")
        return self.status == "done" or went_ahead

    @property
    def is_to_be_sent(self) -> bool:
        """Whether the call is approved and the requester must now resend it."""
        return self.status == "agreed" and self.send_again

    @property
    def is_settled(self) -> bool:
        """Whether the requester has nothing left to wait for."""
        return self.has_ended or self.was_done or self.is_to_be_sent

    @property
    def end_text(self) -> str:
        """The status and its reason as display text, such as `refused by jwt:fay: too much`."""
        if self.status == "expired" and not self.outcome:
            return "expired because it was not " + ("approved" if self.waits_for else "resent") + " in time"
        if self.status == "done" or not self.outcome:
            return self.status
        includes_status = self.status == "agreed" or self.outcome.startswith(self.status)
        return self.outcome if includes_status else f"{self.status} {self.outcome}"


class Approval(ApprovalFields):
    """An `approval` step in a list. With `may_answer`, it waits for the caller's decision.

    With `may_reply`, an approver has instead asked the caller for more information. If several approvals are required,
    `approved_by` lists the approvers so far, and `missing` is the number still needed.
    """

    __slots__ = ()

    @property
    def details_id(self) -> str:
        """The id for `approvals.details`, which includes the loop iteration, such as `0001a2…/boss@2`."""
        return format_approval_step_id(self.execution_id, self.step, self.path)

    @property
    def id(self) -> str:
        """The execution and signal as one id, such as `0001a2…/boss`. See `parse_approval_id`."""
        name = self.signal.removeprefix(_APPROVAL_PREFIX)
        is_plain = name != self.signal and not name.startswith(_SIGNAL_PREFIX)
        return f"{self.execution_id}/{name if is_plain else _SIGNAL_PREFIX + self.signal}"


def parse_approval_id(id: str) -> tuple[str, str]:
    """Split an approval id into the execution id and the signal. The signal is empty for any other string."""
    execution_id, _, name = id.partition("/")
    if name.startswith(_SIGNAL_PREFIX):
        return execution_id, name.removeprefix(_SIGNAL_PREFIX)
    return execution_id, name and _APPROVAL_PREFIX + name


class ApprovalCalls(ApprovalRequests):
    """The methods of `client.approvals`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def list(self, *, all: bool = False) -> tuple[Listing[ChangeRequest], Listing[Approval]]:
        """Return all of the caller's change requests and approvals, newest first.

        These are the requests that the caller sent or can approve, and the approvals that the caller may decide. `all`
        includes requests that have ended. A cluster below feature level 21 returns only 200 of each, and `truncated` is
        then true.
        """
        query = {"all": "1"} if all else {}
        found = [page async for page in get_pages(self._connection, "/v1/decisions", query)]
        requests = [decode(ChangeRequest, each) for page in found for each in page["decisions"]]
        approvals = [decode(Approval, each) for page in found for each in page.get("approvals", ())]
        # Release 0.23.0 does not send the field.
        is_truncated = found[-1].get("truncated", 200 in (len(requests), len(approvals)))
        return Listing(requests, is_truncated), Listing(approvals, is_truncated)

    async def wait(self, request: str, *, timeout_s: float | None = None) -> ChangeRequest:
        """Wait until a change request has been executed, must be resent, or can no longer be executed.

        After `timeout_s`, return it in its current state.
        """
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        delays = poll_delays_s()
        while not (found := await self.get(request)).is_settled:
            left_s = _poll_max_s if deadline is None else deadline - time.monotonic()
            if left_s <= 0:
                return found
            await asyncio.sleep(min(next(delays), left_s))
        return await wait_for_stored_response(self, found) if await self._expects_response(found) else found

    async def details(self, id: str) -> ApprovalDetails:
        """Return the details of an approval, even if it has already been decided.

        `id` is `EXECUTION/STEP`, or `EXECUTION/STEP@2` in a loop. Any other form raises `ValueError`. Large values are
        references, which `client.fetch` resolves.
        """
        execution_id, step, path = parse_approval_step_id(id)
        query = {"path": ",".join(map(str, path))} if path else None
        url = _execution_path(execution_id, "questions", step)
        return parse_approval_details(await self._connection.call("GET", url, query=query))

    async def decide(
        self,
        approval: ApprovalDetails | str,
        choice: str,
        fields: Mapping[str, Any] | None = None,
        *,
        key: str | None = None,
    ) -> Execution:
        """Decide an approval.

        `choice` is one of its `choices`, or `approved` or `rejected` if it has none. `fields` holds the form fields and
        `comment`, with files as `File`. Only one response counts for each `key`.

        An invalid response fails with `decision_invalid`, whose `problems` name the fields, and the step keeps waiting.
        """
        approval = await self.details(approval) if isinstance(approval, str) else approval
        payload = await upload_if_large(
            self._connection, for_receiver({}, approval.payload(choice, fields), "", None)
        )
        key = key or new_idempotency_key()
        body = {"payload": payload, "key": key, "step": approval.step, "path": approval.path}
        url = _execution_path(approval.execution_id, "signals", approval.signal)
        return parse_execution(await self._connection.call("POST", url, body=body, key=key))

    async def delegate(self, approval: ApprovalDetails | str, to: str, *, text: str = "") -> ApprovalDetails:
        """Delegate an approval to a user or group, written as in `approvers`."""
        return await self._post_message(approval, "hand-on", {"to": to, "text": text})

    async def ask(self, approval: ApprovalDetails | str, text: str) -> ApprovalDetails:
        """Ask the person who started the execution for more information. The approval keeps waiting."""
        return await self._post_message(approval, "ask-back", {"text": text})

    async def reply(self, approval: ApprovalDetails | str, text: str) -> ApprovalDetails:
        """Reply to an approver's request for more information."""
        return await self._post_message(approval, "reply", {"text": text})

    async def _post_message(
        self, question: ApprovalDetails | str, action: str, body: Mapping[str, str]
    ) -> ApprovalDetails:
        execution_id, step, path = parse_approval_step_id(
            question if isinstance(question, str) else question.id
        )
        url = _execution_path(execution_id, "questions", step, action)
        message = {**body, "path": path}
        return parse_approval_details(
            await self._connection.call("POST", url, body=message, repeatable=False)
        )

    async def _expects_response(self, decision: ChangeRequest) -> bool:
        """Return whether the response is still missing and the caller is the requester, who alone can see it."""
        if not _lacks_response(decision):
            return False
        return bool((await self._connection.call("GET", "/v1/whoami"))["subject"] == decision.by)


def poll_delays_s() -> Iterator[float]:
    """Yield growing delays for polling a change request, because approvers can take a long time."""
    backoff = Backoff(_poll_first_s, _poll_max_s, 1.5)
    while True:
        yield backoff.advance()


async def wait_for_stored_response(calls: ApprovalCalls, decision: ChangeRequest) -> ChangeRequest:
    """Poll the caller's own change request briefly, until the response of its call has been stored."""
    deadline = time.monotonic() + _response_wait_s
    while _lacks_response(decision) and time.monotonic() < deadline:
        await asyncio.sleep(_poll_first_s)
        decision = await calls.get(decision.id)
    return decision


def _lacks_response(decision: ChangeRequest) -> bool:
    return decision.was_done and decision.response is None and not decision.send_again


def _execution_path(*parts: str) -> str:
    return "/v1/executions/" + "/".join(quote(part, safe="") for part in parts)
