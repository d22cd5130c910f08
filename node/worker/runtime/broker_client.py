"""Sends the requests of steps from a runner to the node's access broker.

Any thread may send a request. The runner's reader thread delivers the responses.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from node.worker.messages import BrokerRequestKind, FromBrokerRequest, FromRunner, ToResponse, ToStop
from thaiyyal.step_types import StepFailed


class BrokerRequestFailed(StepFailed):
    """The node did not provide a secret, token or certificate that a running step requested."""


class SecretWaitInterrupted(Exception):
    """The task was asked to end while it waited for a secret."""

    def __init__(self, stop: ToStop) -> None:
        self.stop = stop


class BrokerClient:
    """Tracks a runner's pending requests to its node."""

    def __init__(self, send: Callable[[FromRunner], None]) -> None:
        self._send = send
        self._numbers = itertools.count(1)
        self._pending: dict[int, Future[Any]] = {}
        self._secret_requests: dict[int, int] = {}  # request number -> ticket

    def request_resource(
        self, ticket: int, step: str, what: BrokerRequestKind, resource: str, is_urgent: bool = False
    ) -> Future[Any]:
        """Request a resource for a step. The node responds to every request.

        The returned future yields the value or raises `StepFailed`.
        """

        def build_message(number: int) -> FromBrokerRequest:
            if what == "secret":
                self._secret_requests[number] = ticket
            return FromBrokerRequest(ticket, number, step, what, resource, is_urgent)

        return self.request(build_message)

    def request(self, build_message: Callable[[int], FromRunner]) -> Future[Any]:
        """Send any numbered request, and return a future for its response."""
        number = next(self._numbers)
        response = self._pending[number] = Future[Any]()
        # Prevent cancellation: the response arrives even if the caller stops waiting.
        response.set_running_or_notify_cancel()
        self._send(build_message(number))
        return response

    def interrupt_secret_waits(self, stop: ToStop) -> None:
        """Fail the pending secret requests of a task that is being stopped.

        A secret store can be down for a long time, and a step that waits for it cannot check for cancellation.
        """
        for number, ticket in self._secret_requests.copy().items():
            if ticket == stop.ticket:
                del self._secret_requests[number]
                self._pending.pop(number).set_exception(SecretWaitInterrupted(stop))

    def on_response(self, message: ToResponse) -> None:
        """Resolve the future of the request that the node responded to."""
        response = self._pending.pop(message.number, None)
        self._secret_requests.pop(message.number, None)
        if response is None:
            return
        if message.code:
            response.set_exception(
                BrokerRequestFailed(message.value, code=message.code, retryable=message.retryable)
            )
        else:
            response.set_result(message.value)
