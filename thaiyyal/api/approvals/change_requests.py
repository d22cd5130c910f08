"""What a client does with a call that others have to agree to: `Client(when_held=WhenHeld(wait=True))`.

Such a call is answered with the id of a request. Here that request is followed until the call has an answer of its own,
which the method then returns as if nobody had been asked.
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
    ChangeRequest,
    DecisionCalls,
    poll_delays_s,
    wait_for_stored_response,
)
from thaiyyal.errors import ApiError, ClientError, Unreachable, Untrusted, WaitsForAgreement

_TRUNCATION_SAFE_PATHS: Final = ("/v1/workflows", "/v1/dead-letters:")
"""Of what these answer the short fields say what was done."""
_resends_max: Final = 5
"""Of a call that is sent again and is held again, each time by other rules; then WaitsForAgreement is raised."""
_COLLECTION_PATHS: Final = re.compile(r"/v1/(queues|breakers)(?=/)")
"""A change of one of them is answered with all."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WhenHeld:
    """Instead of raising WaitsForAgreement at once. Calls that no rule holds are not touched by it."""

    wait: bool = False  # until the others have decided; raises NotDone unless they agree
    timeout_s: float | None = None  # of that wait, for each call; then WaitsForAgreement is raised after all
    urgent: str | None = None  # why it goes ahead before they agree, where its rule says @urgent
    on_wait: Callable[[WaitsForAgreement], None] | None = None  # when a wait begins, or is for other people
    on_end: Callable[[ChangeRequest], None] | None = None  # when the call was done, or will not be


class NotDone(ClientError):
    """A call that waited was refused, withdrawn, void or expired, and had no effect. `decision` has the details."""

    def __init__(self, decision: ChangeRequest) -> None:
        super().__init__(f"{decision.id} was not done: {decision.end_text}")
        self.decision = decision


class AnswerLost(ClientError):
    """A call that waited was carried out, and what it answered cannot be had. Sent again, it would be done twice."""

    def __init__(self, decision: ChangeRequest) -> None:
        super().__init__(f"{decision.id} was done, but its answer cannot be had; do not send it again")
        self.decision = decision


class ChangeRequestWaiter:
    """Brings the held calls of one connection to their answers."""

    def __init__(self, connection: ClusterConnection, when: WhenHeld) -> None:
        self._connection = connection
        self._decisions = DecisionCalls(connection)
        self._options = when

    async def answer(
        self, held: WaitsForAgreement, method: str, path: str, send: Callable[[], Awaitable[Any]]
    ) -> Any:
        """What the call answers in the end; `send` sends it again. Raises WaitsForAgreement, NotDone, AnswerLost."""
        when = self._options
        if not when.wait and when.urgent is None and await self._is_pending(held):
            raise held
        deadline = None if when.timeout_s is None else time.monotonic() + when.timeout_s
        decision, sends = await self._wait_until_settled(held, deadline), 0
        while decision.is_to_be_sent:
            try:
                response = await send()
            except WaitsForAgreement as again:  # by one more rule
                if again.request != decision.id and (done := await self._poll(decision.id)).was_done:
                    with suppress(ClientError):  # it is a repetition of that one, whose answer was lost
                        await self._decisions.withdraw(again.request)
                    raise AnswerLost(done) from None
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
            raise NotDone(decision)
        return await self._full_response(decision, method, path)

    async def _is_pending(self, pending: WaitsForAgreement) -> bool:
        """Under the key of an earlier call it is that request, which may have been decided long ago."""
        try:
            return not (await self._decisions.get(pending.request)).is_settled
        except ClientError:
            return True

    async def _wait_until_settled(self, pending: WaitsForAgreement, deadline: float | None) -> ChangeRequest:
        """The request when it was done, is to be sent again, or will never be done."""
        not_urgent = await self._request_urgent(pending)
        announced: tuple[str, ...] = ()
        delays = poll_delays_s()
        while not (decision := await self._poll(pending.request)).is_settled:
            is_open = decision.status == "waiting"
            waits = WaitsForAgreement({**decision.raw, "request": decision.id}, not_urgent=not_urgent)
            left_s = float("inf") if deadline is None else deadline - time.monotonic()
            if left_s <= 0 or (is_open and not self._options.wait):
                raise waits
            if is_open and waits.waits_for != announced and self._options.on_wait is not None:
                self._options.on_wait(waits)
                announced, not_urgent = waits.waits_for, ""
            await asyncio.sleep(min(next(delays), left_s))
        return decision

    async def _request_urgent(self, pending: WaitsForAgreement) -> str:
        """Say that it is urgent, if it is. Returns why that does not help."""
        if self._options.urgent is None or not pending.waits_for:
            return ""
        try:
            await self._decisions.urgent(pending.request, reason=self._options.urgent)
        except ApiError as refusal:
            return (
                "" if refusal.code == "conflict" else refusal.detail or refusal.title
            )  # conflict: it is decided
        except Unreachable as error:  # it may have been heard: the request says
            return str(error)
        return ""

    async def _poll(self, request: str) -> ChangeRequest:
        """A wait of hours outlasts the restart of a node."""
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
        """Of a long answer the cluster keeps the short fields: the others are read from the thing as it is now."""
        if decision.answer is None:
            if method == "DELETE":
                return None
            raise AnswerLost(decision)
        body = decision.answer["body"]
        if decision.answer.get("whole", True) or path.startswith(_TRUNCATION_SAFE_PATHS):
            return body
        source = _resource_path(method, path, body)
        if source is None:
            raise AnswerLost(decision)
        try:
            return {**body, **await self._connection.call("GET", source)}
        except ApiError as refusal:
            raise AnswerLost(decision) from refusal


def _resource_path(method: str, path: str, body: Mapping[str, Any]) -> str | None:
    """Where that is read which a call has answered with."""
    if method == "PUT":
        return path
    if "id" in body and "workflow_id" in body:
        return f"/v1/executions/{body['id']}"
    if path.startswith("/v1/schedules/") and "revision" in body:
        return path.rpartition("/")[0]
    found = _COLLECTION_PATHS.match(path)
    return found[0] if found is not None else None
