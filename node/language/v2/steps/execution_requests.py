"""The `execution_request` step, through which a workflow function signals, updates or cancels another execution.

The runner passes the request to its node (node/features/executions/requests/). The step is a write that is safe to
repeat, because the request has the step's idempotency key.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

from node.language import codec
from node.language.steps.base import RunState, Services, Step, StepFailed
from node.language.values import Value

EXECUTION_REQUEST: Final = "execution_request"
payload_bytes_max: Final = 1024 * 1024
BLOCKING: Final = "/blocking"
"""The end of the idempotency key of an update whose sender can start no other handler until it has the reply."""
NO_PAYLOAD: Final = codec.encode(None)
_Name = Annotated[str, Meta(max_length=200)]


class ExecutionRequest(Struct, frozen=True):
    """A request to another execution. `find` only looks it up, and `reply` checks an earlier update."""

    action: Literal["find", "signal", "update", "reply", "cancel"]
    execution: Annotated[str, Meta(min_length=1, max_length=500)]  # an ID, or `WORKFLOW/KEY`
    name: _Name = ""
    payload: bytes = NO_PAYLOAD  # encoded; the reason of a cancellation
    key: _Name = ""  # the idempotency key
    workflow: _Name = ""  # the only workflow that the step may reach, if the definition names one
    payload_classes: tuple[str, ...] = ()
    result_classes: tuple[str, ...] = ()  # the data classes that the step's result will have


def is_request_step(step: Step, language_version: int = 2) -> bool:
    """Return whether the step has the built-in type `execution_request`."""
    return step.type == EXECUTION_REQUEST and language_version > 1 and not step.overrides_builtin


def request_of(step: Step, idempotency_key: str) -> ExecutionRequest:
    """Return the request of a step whose templates are rendered. Raises `StepFailed`."""
    data = step.data or {}
    payload = codec.encode(data["request"].get("payload"))
    if len(payload) > payload_bytes_max:
        text = f"the payload has {len(payload)} bytes (limit: {payload_bytes_max}); send an ID instead of the data"
        raise StepFailed(text, code="invalid_data", retryable=False)
    fields = {
        name: data["request"][name]
        for name in ("action", "execution", "name", "key")
        if name in data["request"]
    }
    try:
        given = {
            "key": idempotency_key + BLOCKING * bool(data["request"].get("is_blocking")),
            **fields,
            "payload": payload,
            "workflow": data.get("workflow") or "",
        }
        return msgspec.convert(given, ExecutionRequest)
    except msgspec.ValidationError as error:
        raise StepFailed(f"the request is invalid: {error}", code="invalid_data", retryable=False) from None


async def run_execution_request(
    step: Step, inputs: Sequence[Value], state: RunState, services: Services
) -> Value:
    """Send the request, and return an object with the `execution_id` that it has reached.

    For an update, the object also has the `result`, or else the `key` with which to ask for the reply.
    """
    request = request_of(step, state.idempotency_key)
    if services.send_request is None:
        raise StepFailed("only a node can reach another execution", code="needs_node", retryable=False)
    return await services.send_request(step.id, request)
