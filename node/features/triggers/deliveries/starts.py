"""Builds the start of a run for a webhook delivery or an event, and interprets the leader's result."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from hashlib import sha256
from typing import Any, Final

from msgspec.structs import replace

from node.api.call import Call
from node.api.ids import new_execution_id
from node.api.responses.problems import ApiError
from node.api.senders.parsing import TooManyFormFields
from node.authorization.caller import Caller
from node.coordinator.engine import ExecutionView, StartRequest
from node.errors import Conflict, Overloaded, RequestInvalid, ThaiyyalError
from node.features.triggers.definition import INPUTS_BYTES_MAX, definition_of
from node.features.triggers.deliveries.queries import (
    EventMatch,
    RecordRejectedDelivery,
    WebhookView,
)
from node.features.triggers.rows import RunClaim
from node.features.triggers.run_requests import run_request
from node.features.triggers.runs.claims import NO_BACKLOG, PAUSED_PREFIX
from node.language import codec
from node.language.values import Value
from node.telemetry.trace_ids import current_trace

REFUSED_PER_S_MAX: Final = 1.0
"""The rate limit for storing a schedule's rejected deliveries, because each one is a log entry."""
PAUSED_RETRY_S: Final = 60
"""The `Retry-After` of a paused schedule. Only a person can resume it, so an immediate retry is pointless."""


def paused_error(kind: str, why: str) -> ApiError:
    """Return the 503 of a paused schedule or webhook. The sender does not learn who paused it, or for what reason."""
    return ApiError(
        "unavailable",
        f"the {kind} is paused, and {why}",
        headers={"Retry-After": str(PAUSED_RETRY_S)},
        what_to_do=f"Send it again after an operator has run `thaiyyal-node {kind}s resume NAME`.",
    )


def check_stored(kind: str, result: ExecutionView | ThaiyyalError) -> None:
    """Raise an error with status 503 if a paused schedule did not store a delivery or event."""
    if isinstance(result, Overloaded) and result.message.startswith(PAUSED_PREFIX):
        why = "cannot signal or replace an execution" if result.limit == NO_BACKLOG else "its backlog is full"
        raise paused_error(kind, why)


def is_duplicate(result: ExecutionView | ThaiyyalError) -> bool:
    """Return whether the ID was used before with another digest: for another workflow, or for other content."""
    return isinstance(result, RequestInvalid) and result.detail_code == Conflict.code


_ANY_CONTENT: Final = b"sent"
_UNSCHEDULED_CLAIM: Final = RunClaim(None, None)


def start_request(
    tenant: str,
    name: str,
    found: WebhookView | EventMatch,
    event: Any,
    sent_id: str | None,
    *,
    by: Caller,
    id: str,
    claim: RunClaim = _UNSCHEDULED_CLAIM,
    secrets: Sequence[str] = (),
    content: bytes = b"",
) -> StartRequest:
    """Build the start request for a delivery or event. It can be called from any thread.

    `sent_id` is the sender's ID, which is used for deduplication. With the digest `content`, the ID may be reused only
    for the same content. Raises `RequestInvalid`.
    """
    definition = definition_of(found.definition)
    request = run_request(
        tenant,
        name,
        definition,
        found.inputs or b"",
        time=found.now,
        since=min(found.since, found.now),
        claim=claim,
        deadline=found.now + definition.finish_within_s if definition.finish_within_s else 0.0,
        event=event,
        declared=found.declared,
        secrets=secrets,
        key=f"{name}/{sha256(sent_id.encode('utf-8', 'replace')).hexdigest()[:40]}" if sent_id else None,
        by=by,
        id=id,
    )
    # With a constant digest, the same ID is a duplicate even if the content differs.
    return replace(request, digest=content or _ANY_CONTENT, trace=current_trace.get())


async def record_rejected(
    call: Call,
    tenant: str,
    name: str,
    why: str,
    event: Callable[[], Value],
    *,
    method: str = "",
    status: int = 0,
    lacks_body: bool = False,
) -> None:
    """Log and store a rejected delivery, so that the schedule's owner can see and replay it."""
    try:
        call.server.rate_limiter.take(
            f"rejected deliveries to {tenant}/{name}", REFUSED_PER_S_MAX, limit="refused_per_s_max"
        )
        stored: bytes | None = None
        with contextlib.suppress(TooManyFormFields, codec.CodecError, RecursionError):
            value = event()
            stored = codec.encode(value) if value is not None else None
        if stored is not None and len(stored) > INPUTS_BYTES_MAX:
            stored = None
        await call.call_leader(
            RecordRejectedDelivery(
                tenant, name, new_execution_id()[2:], stored, why, method, status, lacks_body
            )
        )
    except ThaiyyalError:
        pass  # The sender gets the original error in any case.
