"""Builds start requests, and sends batches of them."""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any, Final, Literal

from thaiyyal.api.workflows.names import VersionPin
from thaiyyal.errors import ApiError
from thaiyyal.models import Execution, parse_execution
lazy from thaiyyal._transport.connection import ClusterConnection
lazy from thaiyyal._transport.payloads import upload_large_fields
lazy from thaiyyal._transport.receivers import Receivers

# The `limit` in an error if the cluster rejects starts that wait, but still accepts those that do not.
WAITING_CLIENTS_LIMIT: Final = "clients_waiting_min"
# The most starts that a node accepts in one request. A longer batch is split.
batch_starts_max: Final = 1000

Payload = Mapping[str, Any] | str | bytes
ConflictRule = Literal["reject", "use_existing", "replace", "queue"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """One start in a batch, with the arguments of `Client.start`. Only `workflow` may be positional."""

    workflow: Payload | None = field(default=None, kw_only=False)
    workflow_id: str | None = None
    version: VersionPin = None
    inputs: Mapping[str, Any] | None = None
    priority: int | None = None
    tags: Mapping[str, str] | None = None
    idempotency_key: str | None = None
    business_key: str | None = None
    on_conflict: ConflictRule | None = None
    start_at: datetime | str | None = None


def new_idempotency_key() -> str:
    """Return a unique random idempotency key."""
    return f"py-{secrets.token_hex(16)}"


def start_body(one: Start) -> dict[str, Any]:
    """Build the body of a start. Raises `ValueError` unless exactly one of `workflow` and `workflow_id` is set."""
    if (one.workflow is None) == (one.workflow_id is None):
        raise ValueError("pass either workflow (a definition) or workflow_id (a registered workflow)")
    body: dict[str, Any] = {"idempotency_key": one.idempotency_key}
    if one.workflow is not None:
        body["workflow"] = parse_payload(
            one.workflow, hint=". To start a registered workflow, pass `workflow_id=`"
        )
    else:
        body["workflow_id"] = one.workflow_id
    for name in ("version", "inputs", "priority", "tags", "business_key", "on_conflict", "start_at"):
        value = getattr(one, name)
        if value is not None:
            body[name] = value.astimezone(UTC).isoformat() if isinstance(value, datetime) else value
    return body


def parse_payload(workflow: Payload, *, hint: str = "") -> Any:
    """Return a workflow definition as an object, parsing it if it is JSON text. Raises `ValueError`."""
    try:
        return json.loads(workflow) if isinstance(workflow, str | bytes) else workflow
    except ValueError as error:
        text = f"workflow is not valid JSON ({error}): pass a definition, as an object or as JSON text"
        raise ValueError(text + hint) from None


class StartBatch:
    """Sends many starts together. Each has an idempotency key, so resending it is safe."""

    def __init__(self, connection: ClusterConnection, starts: Iterable[Start | Payload]) -> None:
        self._connection, self._receivers = connection, Receivers(connection)
        given = [one if isinstance(one, Start) else Start(one) for one in starts]
        keyed = [replace(one, idempotency_key=one.idempotency_key or new_idempotency_key()) for one in given]
        self._bodies = list(map(start_body, keyed))

    async def run(
        self, wait_s: float, wait: Callable[[str, float], Awaitable[Execution]], *, slice_s: float
    ) -> list[Execution | ApiError]:
        """Send all starts, wait up to `wait_s` for the executions, and return one result for each.

        `wait(id, seconds)` returns an execution when it ends or the time is up. A single request waits at most
        `slice_s`.
        """
        until = time.monotonic() + wait_s
        request_wait_s = min(wait_s, slice_s) if len(self._bodies) <= batch_starts_max else 0.0
        found: list[Execution | ApiError] = []
        files: dict[int, Any] = {}
        # A value that cannot be sent is refused before any execution has started.
        bodies = [await self._upload_large_inputs(body, files) for body in self._bodies]
        for first in range(0, len(bodies), batch_starts_max):
            found += await self._start(bodies[first : first + batch_starts_max], request_wait_s)
        for position, result in enumerate(found):
            left_s = until - time.monotonic()
            if left_s <= 0:
                break
            if isinstance(result, Execution) and not result.is_terminal:
                ended = await wait(result.id, left_s)
                found[position] = replace(ended, deduplicated=result.deduplicated, warnings=result.warnings)
        return found

    async def _upload_large_inputs(self, body: dict[str, Any], uploaded: dict[int, Any]) -> dict[str, Any]:
        """Return the body with its large inputs replaced by references. Each file is uploaded only once."""
        if "inputs" not in body:
            return body
        inputs = await self._receivers.inputs(body)
        return {**body, "inputs": await upload_large_fields(self._connection, inputs, uploaded)}

    async def _start(self, bodies: Sequence[dict[str, Any]], wait_s: float) -> list[Execution | ApiError]:
        """Send starts, and retry those that a busy cluster rejects."""
        results = await self._send(bodies, wait_s)
        budget = self._connection.patience()
        while busy := {position: result for position, result in enumerate(results) if _is_busy(result)}:
            refusals = [result for result in busy.values() if isinstance(result, ApiError)]
            if wait_s and any(refusal.limit == WAITING_CLIENTS_LIMIT for refusal in refusals):
                wait_s = 0.0  # start them now, and wait for them afterwards
            elif not await budget.rest(max(refusal.retry_after_s or 0.0 for refusal in refusals)):
                break
            again = await self._send([bodies[position] for position in busy], wait_s)
            for position, result in zip(busy, again, strict=True):
                results[position] = result
        return results

    async def _send(self, bodies: Sequence[dict[str, Any]], wait_s: float) -> list[Execution | ApiError]:
        body = {"executions": bodies, "wait_s": wait_s}
        try:
            result = await self._connection.call("POST", "/v1/executions:batch", body=body, answer_s=wait_s)
        except ApiError as error:
            if error.status != 413 or len(bodies) == 1:
                raise
            half = len(bodies) // 2
            return [*await self._send(bodies[:half], wait_s), *await self._send(bodies[half:], wait_s)]
        return [
            ApiError(item["problem"]["status"], item["problem"])
            if "problem" in item
            else parse_execution(item)
            for item in result["executions"]
        ]


def _is_busy(result: Execution | ApiError) -> bool:
    return isinstance(result, ApiError) and result.status in (429, 503)
