"""Builds the bodies of frames for the node, and tracks the requests that wait for its response."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Final

from thaiyyal.contract.connections import ConnectionFailed
from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.host.missing_files import missing_file_hint
from thaiyyal.host.wire import Failure, body_bytes_max
from thaiyyal.step_types import StepFailed

SendFrame = Callable[[int, int, bytes], None]
"""A function (kind, number, body) that sends a frame to the node."""

_MESSAGE_CHARS_MAX: Final = 16_384


class PendingNodeRequests:
    """Tracks the requests of one connection that the node has not yet responded to."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._pending: dict[int, Future[Any]] = {}

    def new(self) -> tuple[int, Future[Any]]:
        number = next(self._numbers)
        response = self._pending[number] = Future[Any]()
        response.set_running_or_notify_cancel()  # a waiter that gives up must not cancel the future
        return number, response

    def resolve(self, body: bytes) -> None:
        number, value, failed = unpack(body)
        if (response := self._pending.pop(number, None)) is None:
            return
        if failed is None:
            response.set_result(value)
            return
        message, code, retryable, _, field, _ = failed
        response.set_exception(ConnectionFailed(message, code=code, retryable=retryable, field=field))


def pack_body(value: Any) -> bytes:
    """Serialize a frame body, or raise `StepFailed` if the value is unsupported or too large."""
    try:
        body = pack(value)
    except NotPlain as error:
        text = f"the value cannot be passed on: {error}"
        raise StepFailed(text, code="result_not_encodable", retryable=False) from None
    if len(body) > body_bytes_max:
        text = f"the value is too large: {len(body)} bytes (limit: {body_bytes_max}); pass it on in parts"
        raise StepFailed(text, code="output_too_large", retryable=False)
    return body


def pack_failure(error: BaseException) -> bytes:
    """Serialize an exception with the same message and code that a step would report."""
    kind = type(error).__name__
    if isinstance(error, StepFailed):
        found = Failure(str(error.message), str(error.code), bool(error.retryable))
        found = found._replace(retry_after_s=error.retry_after_s)
        if isinstance(error, ConnectionFailed):
            found = found._replace(type=ConnectionFailed.__name__, field=str(error.field))
    elif isinstance(error, MemoryError):
        found = Failure("the step ran out of memory", "out_of_memory", type=kind)
    else:
        found = Failure(
            f"{kind}: {error}".removesuffix(": ") + missing_file_hint(error), "step_failed", type=kind
        )
    return pack(found._replace(message=found.message[:_MESSAGE_CHARS_MAX]))
