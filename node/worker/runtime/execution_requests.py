"""Sends the request of an `execution_request` step from the runner to the node's access broker."""

from __future__ import annotations

from typing import cast

import msgspec
from msgspec.structs import replace

from node.language import codec, errors
from node.language.v2.steps.execution_requests import NO_PAYLOAD, ExecutionRequest
from node.language.values import Value
from node.values.classified_format import mask
from node.worker.python_steps.user_steps import current_attempt
from node.worker.runtime.attempts import RunningAttempt
from thaiyyal.step_types import StepFailed


async def send_execution_request(step: str, request: ExecutionRequest) -> Value:
    """Implement `Services.send_request`. Data classes and the marks of credentials accompany the values."""
    attempt = cast(RunningAttempt, current_attempt.get())
    attempt.step, access, payload = step, attempt.access, request.payload
    read, result = ((), ()) if access.transform is None else access.transform.data_classes()
    if request.action == "cancel" and payload != NO_PAYLOAD:  # A node stores a reason as it arrives.
        reason, classes = access.redacted(codec.decode(payload)), read or result
        reason = mask(classes) if classes else access.protect_log_line(reason, {})[0]
        payload, read = codec.encode(reason), ()
    request = replace(
        request,
        payload=access.with_marked_credentials(payload),
        payload_classes=() if payload == NO_PAYLOAD else read,
        result_classes=result,
    )
    try:
        response = await attempt.await_answer(step, "execution", msgspec.json.encode(request).decode())
    except StepFailed as error:
        raise errors.StepFailed(error.message, code=error.code, retryable=error.retryable) from None
    access.find_credentials_in_response(response)
    return codec.decode(response)
