"""Forwards the requests of runners to the access broker. Each request gets exactly one response."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from node.errors import Overloaded, ThaiyyalError
from node.language.v2.steps.execution_requests import payload_bytes_max
from node.supervision.framing import encode_frame
from node.worker.broker.access_broker import AccessBroker, AccessSession, is_retryable_broker_error
from node.worker.messages import FromBrokerRequest, ToResponse
from node.worker.supervision.runner_process import RunnerProcess
from thaiyyal.contract.existing_connections import request_bytes_max

log = logging.getLogger("thaiyyal.worker")

asks_max: Final = 64
"""The maximum number of pending requests per attempt."""
thing_chars_max: Final = 1024
"""The maximum length of a requested name, such as a secret name or an audience."""
query_chars_max: Final = 256 * 1024
"""The maximum length of an analytics query, including its parameters."""

_ATTEMPT_OVER: Final = "the attempt has ended: `ctx` is valid only until its step returns"


def handle_runner_request(
    access_broker: AccessBroker | None,
    process: RunnerProcess,
    session: AccessSession | None,
    request: FromBrokerRequest,
) -> None:
    """Check a request against the limits, and serve it in the background.

    `session` belongs to the task that the request names. It is None if the runner has no such task.
    """
    if access_broker is None or session is None:
        refused = ToResponse(request.number, _ATTEMPT_OVER, "attempt_over")
    elif request.what == "rows" and len(request.thing) > query_chars_max:
        text = f"the query and its params have {len(request.thing)} characters (limit: {query_chars_max}); shorten them"
        refused = ToResponse(request.number, text, "request_invalid")
    elif request.what == "call" and len(request.thing) > 2 * request_bytes_max:
        refused = ToResponse(request.number, "the call on the connection is too large", "request_invalid")
    elif request.what == "execution" and len(request.thing) > 2 * payload_bytes_max:
        refused = ToResponse(request.number, "the request is too large", "request_invalid")
    elif request.what not in ("rows", "call", "execution") and len(request.thing) > thing_chars_max:
        text = f"the name has {len(request.thing)} characters (limit: thing_chars_max={thing_chars_max})"
        refused = ToResponse(request.number, text, "request_invalid")
    elif session.pending_count >= asks_max:
        text = (
            f"the attempt already has {session.pending_count} pending requests (limit: asks_max={asks_max})"
        )
        refused = ToResponse(request.number, text, Overloaded.code, retryable=True)
    else:
        task = session.run(
            _respond(access_broker, process, session, request), is_eager=request.what == "secret"
        )
        task.add_done_callback(lambda _: _respond_if_aborted(task, process, request))
        return
    process.send(encode_frame(refused))


async def _respond(
    access_broker: AccessBroker, process: RunnerProcess, session: AccessSession, request: FromBrokerRequest
) -> None:
    try:
        value = await access_broker.handle_request(
            session, request.step, request.what, request.thing, is_urgent=request.is_urgent
        )
        response = ToResponse(request.number, value)
    except ThaiyyalError as error:
        response = ToResponse(request.number, error.message, error.code, is_retryable_broker_error(error))
    else:
        process.has_secrets |= request.what != "connect"
    process.respond(encode_frame(response))


def _respond_if_aborted(task: asyncio.Task[None], process: RunnerProcess, request: FromBrokerRequest) -> None:
    if task.cancelled():
        process.send(encode_frame(ToResponse(request.number, _ATTEMPT_OVER, "attempt_over")))
    elif (error := task.exception()) is not None:
        log.error(
            "a step's request to the node failed unexpectedly",
            exc_info=error,
            extra={"event": "worker.door_failed"},
        )
        process.send(
            encode_frame(ToResponse(request.number, "internal error in the node", "internal", retryable=True))
        )
