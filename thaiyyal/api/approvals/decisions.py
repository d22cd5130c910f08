"""What waits for somebody's decision: `client.decisions`.

    try:
        await client.register_workflow(workflow, workflow_id="payout")
    except WaitsForAgreement as held:
        await client.decisions.wait(held.request)

A rule may ask that others agree to a call (`client.access.put_rules`). Then it waits as a request, `rq-17`, and the
cluster carries it out when they have. `Client(when_held=…)` has each call wait for that by itself (held.py).

An `approval` step asks a question:

    for approval in (await client.decisions.list())[1]:
        question = await client.decisions.question(approval.question)
        await client.decisions.answer(question, "voucher", {"limit": 50})
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.payloads import upload_if_large
from thaiyyal.api.approvals.details import (
    ApprovalDetails,
    format_approval_step_id,
    parse_approval_details,
    parse_approval_step_id,
)
from thaiyyal.api.executions.starts import new_idempotency_key
from thaiyyal.models import Execution, parse_dataclass, parse_execution

FINAL_STATUSES: Final = frozenset({"done", "refused", "withdrawn", "expired", "void"})
"""Of a request. `void`: all had agreed, and it could not be carried out any more."""
_poll_first_s: Final = 0.25
_poll_max_s: Final = 5.0
_response_wait_s: Final = 3.0
"""A node writes what a call has answered just after it was done; one that died in between never does."""
_APPROVAL_PREFIX: Final = "approval:"
_SIGNAL_PREFIX: Final = "signal:"


@dataclass(frozen=True, slots=True)
class ChangeRequest:
    """A call that waits until others have agreed, or waited. `urgent`: why it was carried out before that. `raw` is the
    object as the API sent it.

    `send_again`: the cluster has not kept it, and whoever asked sends it again when it is `agreed`. `answer`: for
    whoever asked, what it answered when it was carried out, `{"status", "body", "whole"}`.
    """

    id: str
    operation: str
    thing: str
    by: str
    status: str
    waits_for: tuple[str, ...]
    at: str
    until: str
    outcome: str | None
    urgent: str | None
    may_agree: bool
    why_not: str | None
    raw: Mapping[str, Any] = field(repr=False)
    send_again: bool = False
    answer: Mapping[str, Any] | None = field(default=None, repr=False)

    @property
    def has_ended(self) -> bool:
        """It waits for nobody any more, and is not being carried out."""
        return self.status in FINAL_STATUSES

    @property
    def was_done(self) -> bool:
        """It was carried out; as urgent it may still wait for its agreement, or have been refused afterwards."""
        went_ahead = self.urgent is not None and self.status in ("waiting", "refused")
        return self.status == "done" or went_ahead

    @property
    def is_to_be_sent(self) -> bool:
        """It goes through when whoever asked for it sends it again."""
        return self.status == "agreed" and self.send_again

    @property
    def is_settled(self) -> bool:
        """Whoever asked for it has nothing to wait for."""
        return self.has_ended or self.was_done or self.is_to_be_sent

    @property
    def end_text(self) -> str:
        """Its status with the reason, for people: `refused by jwt:fay: too much`."""
        if self.status == "expired" and not self.outcome:
            return (
                "expired, since it was not " + ("agreed to" if self.waits_for else "sent again") + " in time"
            )
        if self.status == "done" or not self.outcome:
            return self.status
        includes_status = self.status == "agreed" or self.outcome.startswith(self.status)
        return self.outcome if includes_status else f"{self.status} {self.outcome}"


@dataclass(frozen=True, slots=True)
class Approval:
    """An `approval` step that waits, and that this client's login may answer; or, with `may_reply`, about which it was
    asked back. Where several people have to agree, `agreed` are those who have; `missing` more must."""

    execution_id: str
    workflow_id: str
    step: str
    signal: str
    at: str
    until: str | None
    agreed: tuple[str, ...]
    missing: int
    raw: Mapping[str, Any] = field(repr=False)
    title: str | None = None
    path: tuple[int, ...] = ()
    may_reply: bool = False

    @property
    def question(self) -> str:
        """The id of its question, which tells the items of a loop apart: `0001a2…/boss@2`."""
        return format_approval_step_id(self.execution_id, self.step, self.path)

    @property
    def id(self) -> str:
        """Its execution and its signal: `0001a2…/boss`. `signal_of` reads it."""
        name = self.signal.removeprefix(_APPROVAL_PREFIX)
        is_plain = name != self.signal and not name.startswith(_SIGNAL_PREFIX)
        return f"{self.execution_id}/{name if is_plain else _SIGNAL_PREFIX + self.signal}"


def parse_approval_id(id: str) -> tuple[str, str]:
    """(execution, signal) of an approval's id. The signal is empty for what is none."""
    execution_id, _, name = id.partition("/")
    if name.startswith(_SIGNAL_PREFIX):
        return execution_id, name.removeprefix(_SIGNAL_PREFIX)
    return execution_id, name and _APPROVAL_PREFIX + name


class DecisionCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def list(self, *, all: bool = False) -> tuple[tuple[ChangeRequest, ...], tuple[Approval, ...]]:
        """Calls that wait for this client's agreement, or that it has sent, and approvals that it may decide: of each
        the newest 200. `all`: calls that have ended, too."""
        response = await self._connection.call("GET", "/v1/decisions", query={"all": "1"} if all else None)
        return tuple(map(_parse_change_request, response["decisions"])), tuple(
            map(_parse_approval, response.get("approvals", ()))
        )

    async def get(self, request: str) -> ChangeRequest:
        """One call; `raw` has what would be done (`request`), and what is there (`before`)."""
        return _parse_change_request(await self._connection.call("GET", _path(request)))

    async def agree(self, request: str, *, comment: str = "") -> ChangeRequest:
        """With the last agreement the call is carried out: `outcome` says what became of it."""
        return await self._decide(request, "agree", {"comment": comment})

    async def refuse(self, request: str, *, comment: str = "") -> ChangeRequest:
        """The call is not carried out."""
        return await self._decide(request, "refuse", {"comment": comment})

    async def withdraw(self, request: str, *, comment: str = "") -> ChangeRequest:
        """Take back a call of one's own."""
        return await self._decide(request, "withdraw", {"comment": comment})

    async def urgent(self, request: str, *, reason: str) -> ChangeRequest:
        """Have a call of one's own carried out before the others have agreed, where its rule allows that."""
        return await self._decide(request, "urgent", {"reason": reason})

    async def wait(self, request: str, *, timeout_s: float | None = None) -> ChangeRequest:
        """The call when it was carried out, is to be sent again, or never will be done; after `timeout_s` as it is
        then."""
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        delays = poll_delays_s()
        while not (found := await self.get(request)).is_settled:
            left_s = _poll_max_s if deadline is None else deadline - time.monotonic()
            if left_s <= 0:
                return found
            await asyncio.sleep(min(next(delays), left_s))
        return await wait_for_stored_response(self, found) if await self._expects_response(found) else found

    async def question(self, id: str) -> ApprovalDetails:
        """What an approval asks, also after it was answered. `id`: `EXECUTION/STEP`, in a loop `EXECUTION/STEP@2`;
        raises ValueError for another one. Big values are only named: `client.fetch` gets them."""
        execution_id, step, path = parse_approval_step_id(id)
        query = {"path": ",".join(map(str, path))} if path else None
        url = _execution_path(execution_id, "questions", step)
        return parse_approval_details(await self._connection.call("GET", url, query=query))

    async def answer(
        self,
        question: ApprovalDetails | str,
        choice: str,
        fields: Mapping[str, Any] | None = None,
        *,
        key: str | None = None,
    ) -> Execution:
        """Decide it. `choice`: one of its `choices`, or `approved` or `rejected` where it has none. `fields`: those of
        its form, files as `File`, and `comment`. A wrong answer is an ApiError `decision_invalid`, whose `problems`
        have the names of the fields; the step waits on. Under one `key` an answer counts once."""
        approval = await self.question(question) if isinstance(question, str) else question
        payload = await upload_if_large(self._connection, approval.payload(choice, fields))
        key = key or new_idempotency_key()
        body = {"payload": payload, "key": key, "step": approval.step, "path": approval.path}
        url = _execution_path(approval.execution_id, "signals", approval.signal)
        return parse_execution(await self._connection.call("POST", url, body=body, key=key))

    async def hand_on(self, question: ApprovalDetails | str, to: str, *, text: str = "") -> ApprovalDetails:
        """Let somebody else answer it: a login or a group, as `approvers` names them."""
        return await self._post_message(question, "hand-on", {"to": to, "text": text})

    async def ask_back(self, question: ApprovalDetails | str, text: str) -> ApprovalDetails:
        """Ask whoever has started the execution; the question waits on."""
        return await self._post_message(question, "ask-back", {"text": text})

    async def reply(self, question: ApprovalDetails | str, text: str) -> ApprovalDetails:
        """Answer what was asked back."""
        return await self._post_message(question, "reply", {"text": text})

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
        """Others would wait for an answer that they never get."""
        if not _lacks_response(decision):
            return False
        return bool((await self._connection.call("GET", "/v1/whoami"))["subject"] == decision.by)

    async def _decide(self, request: str, action: str, body: Mapping[str, str]) -> ChangeRequest:
        path = f"{_path(request)}/{action}"
        return _parse_change_request(await self._connection.call("POST", path, body=body, repeatable=False))


class SyncDecisions:
    """`SyncClient.decisions`: the methods of `DecisionCalls`, blocking."""

    def __init__(self, calls: DecisionCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def list(self, *, all: bool = False) -> tuple[tuple[ChangeRequest, ...], tuple[Approval, ...]]:
        """See DecisionCalls.list."""
        return cast(
            tuple[tuple[ChangeRequest, ...], tuple[Approval, ...]], self._wait(self._calls.list(all=all))
        )

    def get(self, request: str) -> ChangeRequest:
        """See DecisionCalls.get."""
        return cast(ChangeRequest, self._wait(self._calls.get(request)))

    def agree(self, request: str, *, comment: str = "") -> ChangeRequest:
        """See DecisionCalls.agree."""
        return cast(ChangeRequest, self._wait(self._calls.agree(request, comment=comment)))

    def refuse(self, request: str, *, comment: str = "") -> ChangeRequest:
        """See DecisionCalls.refuse."""
        return cast(ChangeRequest, self._wait(self._calls.refuse(request, comment=comment)))

    def withdraw(self, request: str, *, comment: str = "") -> ChangeRequest:
        """See DecisionCalls.withdraw."""
        return cast(ChangeRequest, self._wait(self._calls.withdraw(request, comment=comment)))

    def urgent(self, request: str, *, reason: str) -> ChangeRequest:
        """See DecisionCalls.urgent."""
        return cast(ChangeRequest, self._wait(self._calls.urgent(request, reason=reason)))

    def wait(self, request: str, *, timeout_s: float | None = None) -> ChangeRequest:
        """See DecisionCalls.wait."""
        return cast(ChangeRequest, self._wait(self._calls.wait(request, timeout_s=timeout_s)))

    def question(self, id: str) -> ApprovalDetails:
        """See DecisionCalls.question."""
        return cast(ApprovalDetails, self._wait(self._calls.question(id)))

    def answer(
        self,
        question: ApprovalDetails | str,
        choice: str,
        fields: Mapping[str, Any] | None = None,
        *,
        key: str | None = None,
    ) -> Execution:
        """See DecisionCalls.answer."""
        return cast(Execution, self._wait(self._calls.answer(question, choice, fields, key=key)))

    def hand_on(self, question: ApprovalDetails | str, to: str, *, text: str = "") -> ApprovalDetails:
        """See DecisionCalls.hand_on."""
        return cast(ApprovalDetails, self._wait(self._calls.hand_on(question, to, text=text)))

    def ask_back(self, question: ApprovalDetails | str, text: str) -> ApprovalDetails:
        """See DecisionCalls.ask_back."""
        return cast(ApprovalDetails, self._wait(self._calls.ask_back(question, text)))

    def reply(self, question: ApprovalDetails | str, text: str) -> ApprovalDetails:
        """See DecisionCalls.reply."""
        return cast(ApprovalDetails, self._wait(self._calls.reply(question, text)))


def poll_delays_s() -> Iterator[float]:
    """Between two looks at a request: people take their time."""
    pause_s = _poll_first_s
    while True:
        yield pause_s
        pause_s = min(pause_s * 1.5, _poll_max_s)


async def wait_for_stored_response(calls: DecisionCalls, decision: ChangeRequest) -> ChangeRequest:
    """A call of one's own, after the moment that it takes until its answer is written."""
    deadline = time.monotonic() + _response_wait_s
    while _lacks_response(decision) and time.monotonic() < deadline:
        await asyncio.sleep(_poll_first_s)
        decision = await calls.get(decision.id)
    return decision


def _lacks_response(decision: ChangeRequest) -> bool:
    return decision.was_done and decision.answer is None and not decision.send_again


def _path(request: str) -> str:
    return f"/v1/decisions/{quote(request, safe='')}"


def _execution_path(*parts: str) -> str:
    return "/v1/executions/" + "/".join(quote(part, safe="") for part in parts)


def _parse_change_request(item: Mapping[str, Any]) -> ChangeRequest:
    return parse_dataclass(ChangeRequest, {**item, "waits_for": tuple(item["waits_for"]), "raw": item})


def _parse_approval(item: Mapping[str, Any]) -> Approval:
    lists = {"agreed": tuple(item["agreed"]), "path": tuple(item.get("path", ()))}
    return parse_dataclass(Approval, {**item, **lists, "raw": item})
