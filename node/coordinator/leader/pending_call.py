"""Collects the results of the commands that one client request has proposed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from node.authorization.caller import Caller
from node.coordinator.run.calls.mailbox import DEADLOCK
from node.coordinator.run.lifecycle.business_keys import KEY_IN_USE
from node.coordinator.run.lifecycle.keyed_signals import NO_RECEIVER, RECEIVER_CHANGED
from node.coordinator.state.effects import CommandRefused, CommandResponse, StartAccepted
from node.errors import (
    Conflict,
    NotFound,
    Overloaded,
    RequestInvalid,
    StorageFull,
    ThaiyyalError,
    TooLarge,
    Unavailable,
    WrongPartition,
)
from node.values.classified_inputs import CLASSIFICATION_NEEDED

_JOIN_STATUS: Final = {  # Maps the code of a rejected membership change to an HTTP status.
    "token_unknown": 403,
    "token_expired": 403,
    "token_used": 403,
    "token_role": 403,
    "member_exists": 409,
    "member_removed": 403,
    "member_role": 409,
    "member_site": 409,
    "member_unknown": 403,
    "level_too_low": 409,
}


class PendingCall:
    """A client request with one result slot per command. Its future completes when all slots are settled."""

    __slots__ = ("_waits", "_watch", "accepted", "future", "remaining", "results")

    def __init__(
        self,
        count: int,
        loop: asyncio.AbstractEventLoop,
        *,
        waits: bool,
        watch: Callable[[str, PendingCall, int], None] | None,
    ) -> None:
        self.results: list[Any] = [None] * count
        self.accepted: dict[int, StartAccepted] = {}
        self.remaining = count
        self.future: asyncio.Future[None] = loop.create_future()
        self._waits = waits
        self._watch = watch

    def settle(self, slot: int, result: Any) -> None:
        """Store the final result of a slot."""
        self.results[slot] = result
        self.remaining -= 1
        if not self.remaining and not self.future.done():
            self.future.set_result(None)

    def answer(self, slot: int, answer: CommandResponse) -> None:
        """Implement `Waiter`. With `waits`, the slot of an accepted execution stays open until the execution ends."""
        if (
            self._waits
            and type(answer) is StartAccepted
            and answer.execution is not None
            and not answer.execution.status
        ):
            self.accepted[slot] = answer
            if self._watch is not None:
                self._watch(answer.id, self, slot)
            return
        self.settle(slot, answer)

    def on_execution_ended(self, slot: int) -> None:
        """Settle the slot whose execution has ended."""
        accepted = self.accepted.pop(slot, None)
        if accepted is not None:
            self.settle(slot, accepted)

    def fail(self, slot: int, error: ThaiyyalError) -> None:
        """Settle the slot with an error."""
        self.settle(slot, error)

    def stop_waiting(self) -> None:
        """Settle the accepted slots without waiting for their executions, because the client's wait has timed out."""
        self._waits = False
        for slot in list(self.accepted):
            self.on_execution_ended(slot)


def refusal_error(result: Any, by: Caller | None = None) -> ThaiyyalError:
    """Convert the result of a rejected command to the error for the caller `by`."""
    if isinstance(result, ThaiyyalError):
        return result
    if not isinstance(result, CommandRefused):
        return Unavailable("the request was not carried out; try again")
    if result.code == "overloaded":
        return Overloaded(result.message, limit=result.limit, retry_after_s=result.retry_after_s)
    if result.code == "payload_unknown":
        return RequestInvalid(result.message, code=result.code)
    if result.code == RECEIVER_CHANGED:
        return RequestInvalid(result.message, code=CLASSIFICATION_NEEDED, status=409)
    if result.code in (KEY_IN_USE, NO_RECEIVER, DEADLOCK):
        return RequestInvalid(result.message, code=result.code, status=409)
    if result.code == WrongPartition.code:
        return WrongPartition(result.message)
    if result.code == "too_large":
        return TooLarge(result.message)
    if result.code == "storage_full":
        return StorageFull(result.message)
    if result.code == "not_found":
        return NotFound(result.message)
    if result.code == "idempotency_key_reused":
        used = result.message
        if by is not None and by.permission:  # The caller may not be allowed to see that execution.
            used = used.partition(" (execution ")[0]
        return RequestInvalid(f"{used}; use a different key for this request", code=Conflict.code)
    if result.code in _JOIN_STATUS:
        return RequestInvalid(result.message, code=result.code, status=_JOIN_STATUS[result.code])
    return Conflict(result.message)
