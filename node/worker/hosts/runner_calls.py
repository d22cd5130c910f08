"""Forwards package steps from a runner to their package host.

Their values, log lines and requests pass through the runner, so that they are decrypted, encrypted and redacted like
those of any other step. Everything except `receive` runs on the I/O thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

import msgspec

from node.language.errors import StepFailed
from node.language.steps.base import Step
from node.language.values import Value
from node.worker.messages import FromCalls, Stream, ToCalls, split_calls
from node.worker.python_steps.package_errors import hides_possible_write
from node.worker.python_steps.package_meters import unreported_meters
from node.worker.python_steps.user_steps import (
    CurrentAttempt,
    RunnerStepContext,
    from_result,
    to_plain,
)
from node.worker.runtime.attempts import RunningAttempt
from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.host import wire
from thaiyyal.step_types import StepFailed as UserStepFailed

_CERTIFICATE_FIELDS: Final = ("spiffe_id", "certificate_pem", "key_pem", "authorities_pem", "expires_at")


class CallOutbox(Protocol):
    """Takes the frames for package hosts: the runner's socket to its node, or a host of `run --local`."""

    def send(self, message: FromCalls) -> None: ...


class PackageCalls:
    """Tracks the pending package calls of one runner."""

    def __init__(self, outbox: CallOutbox) -> None:
        self._outbox = outbox
        self._loop: asyncio.AbstractEventLoop | None = None
        self._calls: dict[
            int, tuple[asyncio.Future[tuple[int, bytes]], CurrentAttempt, RunnerStepContext]
        ] = {}
        self._failed_requests: dict[int, set[str]] = {}  # The error codes that `ctx` raised, for each call.
        self._unsent: list[tuple[int, int, bytes]] = []
        self._request_tasks: set[asyncio.Task[None]] = set()

    async def call(
        self,
        attempt: CurrentAttempt,
        ticket: int,
        step: Step,
        inputs: Sequence[Value],
        target: tuple[str, str, str],
    ) -> Value:
        """Run a step in a host. `target` is the package's pin, the step type, and which inputs that type takes."""
        attempt.step = step.id
        pin, name, takes = target
        context = RunnerStepContext(step.id, (), {}, attempt)
        given = [to_plain(value) for value in (inputs if takes == "all" else inputs[: takes == "first"])]
        data = {field: to_plain(value) for field, value in step.data.items()} if step.data else {}
        facts = [getattr(context, each) for each in wire.StepFacts._fields] if takes == "all" else None
        loop = self._loop = self._loop or asyncio.get_running_loop()
        self._send(ticket, wire.CALL, _packed([name, given, data, facts, step.is_exact]))
        response: asyncio.Future[tuple[int, bytes]] = loop.create_future()
        self._calls[ticket] = response, attempt, context
        failed_requests = self._failed_requests[ticket] = set()
        try:
            kind, body = await response
        finally:
            del self._calls[ticket], self._failed_requests[ticket]
        if kind == wire.RESULT:
            result = unpack(body)
            for meter, amount in unreported_meters(pin, result).items():
                # A metering limit must not fail a step that meters nothing itself.
                with suppress(UserStepFailed):
                    context.meter(meter, amount)
            return from_result(result, f"step type {name}")
        if kind == wire.LATE:
            # The node knows the reason, and replaces this outcome.
            raise StepFailed("the task is lost", code="internal")
        failure = msgspec.convert(unpack(body), wire.Failure)
        in_doubt = failure.code in failed_requests or hides_possible_write(
            name, failure.code, failure.message
        )
        raise StepFailed(
            failure.message,
            code=failure.code,
            retryable=failure.retryable,
            type=failure.type,
            retry_after_s=failure.retry_after_s,
            in_doubt=in_doubt or failure.in_doubt,
        )

    def receive(self, message: ToCalls) -> None:
        """Pass frames from hosts to the I/O thread. Called by the reader thread."""
        if self._loop is not None:
            self._loop.call_soon_threadsafe(self._on_frames, message.frames)

    def _send(self, ticket: int, kind: int, body: bytes) -> None:
        assert self._loop is not None
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent.append((ticket, kind, body))

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        for part in split_calls(unsent):
            self._outbox.send(FromCalls(part))

    def _on_frames(self, frames: list[tuple[int, int, bytes]]) -> None:
        for ticket, kind, body in frames:
            call = self._calls.get(ticket)
            if call is None or call[0].done():
                continue
            response, attempt, context = call
            try:
                if kind == wire.SAY:
                    self._on_host_message(ticket, attempt, context, unpack(body))
                else:
                    response.set_result((kind, body))
            except Exception as error:
                response.set_exception(error)

    def _on_host_message(
        self, ticket: int, attempt: CurrentAttempt, context: RunnerStepContext, message: Any
    ) -> None:
        match message:
            case ["log", *line]:
                attempt.report_log(*msgspec.convert(line, tuple[Stream, str, dict[str, Any]]))
            case ["heartbeat", details]:
                context.heartbeat(details)
            case ["meter", dict(amounts)]:
                try:
                    for name, amount in amounts.items():
                        context.meter(name, amount)
                # The host does not know what earlier steps of the attempt have metered.
                except UserStepFailed as error:
                    raise StepFailed(error.message, code=error.code, retryable=False) from None
            case ["hide", *leaked]:  # sent by the node; see leak_detector.py
                for name, text in leaked:
                    attempt.hide(name, text)
            case ["connects", str(host)] if isinstance(attempt, RunningAttempt):
                attempt.record_connection(host)
            case ["ask", int(request_number), str(what), resource]:
                task = asyncio.create_task(
                    self._serve_request(ticket, context, request_number, what, resource)
                )
                self._request_tasks.add(task)
                task.add_done_callback(self._request_tasks.discard)

    async def _serve_request(
        self, ticket: int, context: RunnerStepContext, request_number: int, what: str, resource: Any
    ) -> None:
        value: Any = None
        failure = None
        try:
            if what == "certificate":
                certificate = await context.acertificate()
                value = {name: getattr(certificate, name) for name in _CERTIFICATE_FIELDS}
            else:
                value = await (context.asecret if what == "secret" else context.atoken)(resource)
        except UserStepFailed as error:
            failure = wire.Failure(error.message, error.code, error.retryable)
            if ticket in self._failed_requests:
                self._failed_requests[ticket].add(error.code)
        self._send(ticket, wire.ANSWER, pack([request_number, value, failure]))


def _packed(call: list[Any]) -> bytes:
    try:
        body = pack(call)
    except NotPlain as error:
        raise StepFailed(
            f"the step's input cannot contain {error}", code="invalid_data", retryable=False
        ) from None
    if len(body) > wire.body_bytes_max:
        text = f"the step's input has {len(body)} bytes (limit: {wire.body_bytes_max}); split it into parts"
        raise StepFailed(text, code="invalid_data", retryable=False)
    return body
