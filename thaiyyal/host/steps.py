"""Runs one step in a package host, and forwards its logs, reports and requests to its runner."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from thaiyyal.contract.connections import Connection
from thaiyyal.contract.invocation import call_step, step_result
from thaiyyal.contract.log_lines import log_fields, log_text
from thaiyyal.contract.meters import add_metered
from thaiyyal.contract.serialization import unpack
from thaiyyal.host.channel import (
    NodeChannel,
    PendingNodeRequests,
    format_package_traceback,
    pack_body,
    pack_failure,
)
from thaiyyal.host.shared_connections import SharedConnection
from thaiyyal.host.wire import FAILED, FUNCTION_PREFIX, LATE, RESULT, SAY, StepFacts
from thaiyyal.step_types import StepFailed, UserStepType, registered

if TYPE_CHECKING:
    from thaiyyal.contract.certificates import StepCertificate

plain_steps_max: Final = 16
"""The most synchronous steps that run concurrently in a host, each in its own thread. Others wait."""

_LOGGED_CHARS_MAX: Final = 256 * 1024  # per attempt; more than the runner retains
_HEARTBEAT_S: Final = 0.05  # more frequent heartbeats are merged
_METERED_AT_ONCE_MAX: Final = 32  # `meter` calls per attempt that are reported immediately
_METERED_S: Final = 0.05  # later calls are batched for this long
_STEP_TYPES: Final = registered()
_PID: Final = os.getpid()

_threads: Final = ThreadPoolExecutor(plain_steps_max, thread_name_prefix="step")
_metering: Final = threading.RLock()
current_call: Final[ContextVar[HostStepCall]] = ContextVar("current_call")


class _NotStarted(Exception):
    """The call was cancelled while it waited for its connection or for a thread."""


class HostStepCall:
    """One call of a step function. It also serves as the function's `StepContext`."""

    execution_id: str
    step_id: str
    attempt: int
    idempotency_key: str
    traceparent: str
    tracestate: str
    heartbeat_details: Any
    inputs: list[Any]
    data: dict[str, Any]
    cancelled = False
    is_over = False
    printed: dict[str, str] | None = None  # the unfinished line of each stream

    _logged = 0
    _heartbeat_at = 0.0
    _heartbeat_merged = b""
    _certificates: tuple[StepCertificate, ...] = ()
    _has_requested = False
    _is_exact = False
    _is_interrupted = False
    _times_metered = 0

    def __init__(self, channel: NodeChannel, number: int) -> None:
        self._channel = channel
        self._number = number
        self._meters: dict[str, float] = {}
        self._meters_unreported: dict[str, float] = {}

    async def run(
        self, body: bytes, shared: SharedConnection | None, start_by: float, is_classified: bool
    ) -> tuple[int, bytes]:
        """Run the step, and return the kind and body of its final frame."""
        if self.cancelled or time.clock_gettime(time.CLOCK_BOOTTIME) >= start_by:
            return LATE, b""
        current_call.set(self)
        instance = connection = failed = None
        try:
            name, self.inputs, self.data, facts, self._is_exact = unpack(body)
            if facts is not None:
                vars(self).update(zip(StepFacts._fields, facts, strict=True))
            if shared is not None:
                instance = shared.check_out()
                task = instance.task
                connection = task.result() if task.done() else await asyncio.shield(task)
                for host in shared.hosts if is_classified else ():
                    self._send_to_runner("connects", host)
            if name.startswith(FUNCTION_PREFIX):
                from thaiyyal.host.functions import run_turn  # Most packages have no workflow functions.

                return RESULT, pack_body(run_turn(name.removeprefix(FUNCTION_PREFIX), self.data, self))
            declared = _STEP_TYPES[name]
            result = await (self._call if declared.is_async else self._in_thread)(declared, connection)
            return RESULT, pack_body(step_result(declared, result, exact=self._is_exact))
        except _NotStarted:
            return LATE, b""
        except BaseException as error:  # includes cancellation, which also needs a response
            failed = error
            if not isinstance(error, StepFailed | MemoryError | asyncio.CancelledError):
                self.report_log("stderr", format_package_traceback(error), {})
            if self._heartbeat_merged:
                self._channel.send_now(SAY, self._number, self._heartbeat_merged)
            return FAILED, pack_failure(error)
        finally:
            self._end()
            if shared is not None and instance is not None:
                shared.check_in(instance, failed)

    async def _in_thread(self, declared: UserStepType, connection: Connection | None) -> Any:
        work = _threads.submit(copy_context().run, partial(self._call, declared, connection))
        try:
            return await asyncio.wrap_future(work)
        except asyncio.CancelledError:
            if not work.cancel():  # the call is not over until its thread has finished
                with contextlib.suppress(Exception):
                    await asyncio.wrap_future(work)
            raise

    def _call(self, declared: UserStepType, connection: Connection | None) -> Any:
        if self.cancelled:
            raise _NotStarted
        try:
            return call_step(declared, self.inputs, self.data, connection, self, exact=self._is_exact)
        except StopIteration as error:  # a future cannot carry this exception
            raise RuntimeError("the function raised StopIteration") from error

    def cancel(self) -> None:
        """Interrupt the step and fail its pending requests, because a blocked thread cannot check `cancelled`."""
        self.cancelled = self._is_interrupted = True
        self.requests.fail_all(_attempt_over_error())

    def _end(self) -> None:
        if os.getpid() != _PID:  # a child that the step forked must not continue as the host
            os._exit(0)
        for stream, rest in self.printed.items() if self.printed else ():
            self.report_log(stream, rest, {})
        self.is_over = True
        if self._times_metered:
            self._report_meters()
        if self._has_requested:
            self.requests.fail_all(_attempt_over_error())
            for each in self._certificates:
                each.close()

    def _send_to_runner(self, *message: Any) -> None:
        self._channel.send_now(SAY, self._number, pack_body(message))

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any]) -> None:
        if self._logged < _LOGGED_CHARS_MAX and not self.is_over:
            plain = log_fields(fields)
            self._logged += len(text) + 1 + sum(len(each) for each in plain.values() if isinstance(each, str))
            self._send_to_runner("log", stream, log_text(text), plain)

    # ---- StepContext

    def log(self, message: str, /, **fields: Any) -> None:
        self.report_log("log", log_text(message), fields)

    def heartbeat(self, details: Any = None) -> None:
        self._heartbeat_merged = message = pack_body(["heartbeat", details])
        if time.monotonic() - self._heartbeat_at >= _HEARTBEAT_S:
            self._heartbeat_at, self._heartbeat_merged = time.monotonic(), b""
            self._channel.send_now(SAY, self._number, message)

    def meter(self, name: str, amount: float) -> None:
        with _metering:
            added, unreported = add_metered(self._meters, name, amount), self._meters_unreported
            if self.is_over:
                return
            is_first = not unreported
            unreported[name] = unreported.get(name, 0.0) + added
            self._times_metered += 1
            if self._times_metered <= _METERED_AT_ONCE_MAX:
                self._report_meters()
            elif is_first:
                loop = self._channel.loop
                loop.call_soon_threadsafe(loop.call_later, _METERED_S, self._report_meters)

    def _report_meters(self) -> None:
        with _metering:
            unreported, self._meters_unreported = self._meters_unreported, {}
            if unreported:
                self._send_to_runner(
                    "meter", {str.__str__(name): amount for name, amount in unreported.items()}
                )

    def secret(self, name: str, /) -> Any:
        return self._wait_for("secret", name)

    async def asecret(self, name: str, /) -> Any:
        return await asyncio.wrap_future(self._request("secret", name))

    def token(self, audience: str, /) -> str:
        return str(self._wait_for("token", audience))

    async def atoken(self, audience: str, /) -> str:
        return str(await asyncio.wrap_future(self._request("token", audience)))

    def certificate(self) -> StepCertificate:
        return self._certificate_of(self._wait_for("certificate", ""))

    async def acertificate(self) -> StepCertificate:
        return self._certificate_of(await asyncio.wrap_future(self._request("certificate", "")))

    @cached_property
    def requests(self) -> PendingNodeRequests:
        return PendingNodeRequests()

    def _certificate_of(self, fields: dict[str, Any]) -> StepCertificate:
        from thaiyyal.contract.certificates import StepCertificate

        certificate = StepCertificate(**fields)
        self._certificates += (certificate,)
        return certificate

    def _wait_for(self, kind: str, target: str) -> Any:
        if threading.get_ident() == self._channel.thread:
            text = f"ctx.{kind}() would block all steps of the package; use `await ctx.a{kind}(…)`"
            raise StepFailed(text, code="request_invalid", retryable=False)
        return self._request(kind, target).result()

    def _request(self, kind: str, target: str) -> Future[Any]:
        self._has_requested = True
        number, response = self.requests.new()
        if self.is_over or self._is_interrupted:
            raise _attempt_over_error()
        self._send_to_runner("ask", number, kind, target)
        return response


def _attempt_over_error() -> StepFailed:
    return StepFailed(
        "the attempt is over: `ctx` is valid only until its step returns",
        code="attempt_over",
        retryable=False,
    )
