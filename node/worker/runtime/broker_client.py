"""Inside a runner: what steps ask the door of their node, and the answers. Any thread may ask; the reader answers."""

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
    """The questions that are under way."""

    def __init__(self, send: Callable[[FromRunner], None]) -> None:
        self._send = send
        self._numbers = itertools.count(1)
        self._pending: dict[int, Future[Any]] = {}
        self._secret_requests: dict[int, int] = {}  # number -> ticket

    def request_resource(
        self, ticket: int, step: str, what: BrokerRequestKind, resource: str, is_urgent: bool = False
    ) -> Future[Any]:
        """Its result is what the step gets, or raises StepFailed. The node answers every question."""

        def build_message(number: int) -> FromBrokerRequest:
            if what == "secret":
                self._secret_requests[number] = ticket
            return FromBrokerRequest(ticket, number, step, what, resource, is_urgent)

        return self.request(build_message)

    def request(self, build_message: Callable[[int], FromRunner]) -> Future[Any]:
        """The same for any message that is answered by its number."""
        number = next(self._numbers)
        response = self._pending[number] = Future[Any]()
        response.set_running_or_notify_cancel()  # whoever waits may give up; the answer comes all the same
        self._send(build_message(number))
        return response

    def interrupt_secret_waits(self, stop: ToStop) -> None:
        """A store may be away for long, and a step that waits for it cannot look whether it is cancelled."""
        for number, ticket in self._secret_requests.copy().items():
            if ticket == stop.ticket:
                del self._secret_requests[number]
                self._pending.pop(number).set_exception(SecretWaitInterrupted(stop))

    def on_response(self, message: ToResponse) -> None:
        """The node has spoken."""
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
