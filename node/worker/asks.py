"""Inside a runner: what steps ask the door of their node, and the answers. Any thread may ask; the reader answers."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from node.worker.messages import Asked, FromAsk, FromRunner, ToAnswer, ToStop
from thaiyyal.step_types import StepFailed


class RequestFailed(StepFailed):
    """The node did not provide a secret, token or certificate that a running step requested."""


class Stopped(Exception):
    """The task was asked to end while it waited for a secret."""

    def __init__(self, stop: ToStop) -> None:
        self.stop = stop


class Asks:
    """The questions that are under way."""

    def __init__(self, send: Callable[[FromRunner], None]) -> None:
        self._send = send
        self._numbers = itertools.count(1)
        self._open: dict[int, Future[Any]] = {}
        self._of_secrets: dict[int, int] = {}  # number -> ticket

    def ask(self, ticket: int, step: str, what: Asked, thing: str, is_urgent: bool = False) -> Future[Any]:
        """Its result is what the step gets, or raises StepFailed. The node answers every question."""

        def question(number: int) -> FromAsk:
            if what == "secret":
                self._of_secrets[number] = ticket
            return FromAsk(ticket, number, step, what, thing, is_urgent)

        return self.request(question)

    def request(self, question: Callable[[int], FromRunner]) -> Future[Any]:
        """The same for any message that is answered by its number."""
        number = next(self._numbers)
        answer = self._open[number] = Future[Any]()
        answer.set_running_or_notify_cancel()  # whoever waits may give up; the answer comes all the same
        self._send(question(number))
        return answer

    def give_up(self, stop: ToStop) -> None:
        """A store may be away for long, and a step that waits for it cannot look whether it is cancelled."""
        for number, ticket in self._of_secrets.copy().items():
            if ticket == stop.ticket:
                del self._of_secrets[number]
                self._open.pop(number).set_exception(Stopped(stop))

    def answered(self, message: ToAnswer) -> None:
        """The node has spoken."""
        answer = self._open.pop(message.number, None)
        self._of_secrets.pop(message.number, None)
        if answer is None:
            return
        if message.code:
            answer.set_exception(RequestFailed(message.value, code=message.code, retryable=message.retryable))
        else:
            answer.set_result(message.value)
