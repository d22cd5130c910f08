"""The node's own requests to a package host: single operations, and the event streams of triggers."""

from __future__ import annotations

import asyncio
from dataclasses import asdict
from hashlib import sha256
from typing import Any, Final

import msgspec

from node.language import codec
from node.language.errors import StepFailed
from node.system import clocks
from node.worker.broker.access_broker import AccessSession
from node.worker.data_protection.redaction import ambiguous_match_text
from node.worker.hosts.host import PackageHost
from node.worker.hosts.interfaces import (
    AcknowledgementNotSent,
    DecryptedConnection,
    HostFailed,
    PackageTrigger,
    TriggerItem,
    TriggerReadOptions,
)
from node.worker.python_steps.user_steps import from_result
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.contract.triggers import NOT_ACKNOWLEDGED
from thaiyyal.host import wire

answer_s_max: Final = 90.0
"""The time limit for testing a connection, listing partitions or acknowledging, including host startup."""
# Time for a trigger to close. After that, its host is killed along with its other triggers.
_CLOSING_S: Final = 30.0


class HostOperation:
    """A request from the node to a host, which is sent as soon as the host is ready."""

    def __init__(
        self,
        host: PackageHost,
        session: AccessSession | None,
        opened: DecryptedConnection | None,
        what: str,
        *arguments: Any,
    ) -> None:
        self.host = host
        self.access_session = session
        self.number = next(host.numbers)
        self.handle = (
            None if opened is None or session is None else host.connections.handle_for(opened, session)
        )
        self.is_running = False  # The request was sent, and the host has not responded.
        self._deadline: asyncio.TimerHandle | None = None
        host.leases[self.number] = self
        self.output_filter = host.connections.output_filter(self.handle, session)
        self._body = pack([what, 0 if self.handle is None else self.handle.number, *arguments])
        self._ended: Final = asyncio.Event()
        self._value: Any = None
        self._error: HostFailed | None = None
        if host.error is not None:
            self.end(host.error)
        elif host.is_ready:
            self.on_ready()

    async def result(self, kind: Any, within_s: float | None = None) -> Any:
        """Wait for the response, and convert it to the type `kind`. Raises `HostFailed`."""
        try:
            async with asyncio.timeout(within_s or answer_s_max):
                await self._ended.wait()
            if self._error is not None:
                raise self._error
            return msgspec.convert(self._value, kind)
        except TimeoutError:
            why = "did not respond" if self.host.is_ready else "did not get a free host slot on this node"
            raise HostFailed(f"{self.host.key.pin} {why} within {answer_s_max:g} s", code="timeout") from None
        except msgspec.ValidationError as error:
            raise HostFailed(
                f"{self.host.key.pin} sent an invalid response: {error}", retryable=False
            ) from None
        finally:
            self.abandon()

    def abandon(self) -> None:
        """Cancel or release the operation, because nobody waits for it any more."""
        if not self.is_running:
            self.end(None)
        elif self._deadline is None:
            self.host.send_frame(wire.CANCEL, self.number)
            self._deadline = asyncio.get_running_loop().call_later(_CLOSING_S, self._kill_host)

    def _kill_host(self) -> None:
        """Kill the host of a stuck operation, but only after the other calls of steps, which may be writes."""
        host = self.host
        host.is_leaving = True
        if host.key.group or all(each._deadline is not None for each in host.leases.values()):
            host.kill("a call did not stop after it was cancelled")
        else:
            self._deadline = asyncio.get_running_loop().call_later(1.0, self._kill_host)

    def on_ready(self) -> None:
        """Send the request, preceded by its connection if the host lacks it."""
        if self.handle is not None:
            self.host.has_secrets |= bool(self.handle.opened.secrets)
            self.host.connections.send(self.handle)
        self.is_running = True
        self.host.send_frame(wire.DO, self.number, self._body)

    def on_frame(self, kind: int, body: bytes) -> None:
        """Handle a frame of this operation. Raises `ValueError` if the frame is invalid."""
        if kind == wire.SAY:
            raise ValueError("unexpected message for this operation")
        self._value = unpack(body)
        self.end(None if kind == wire.RESULT else self.output_filter.decode_failure(body))

    def end(self, error: HostFailed | None) -> None:
        """End the operation, which the host is not running, and release its lease. Idempotent."""
        self.is_running = False
        self._error = self._error or error
        self._ended.set()
        if self.host.leases.pop(self.number, None) is None:
            return
        if self._deadline is not None:
            self._deadline.cancel()
        self.host.used_at = clocks.awake()
        if self.handle is not None:
            self.handle.release()
        if self.host.is_leaving and not self.host.leases:
            self.host.owner.schedule_reconcile()
        if self.access_session is not None:
            self.access_session.end()


class HostTriggerReader(HostOperation):
    """Implements `TriggerEventStream` for a trigger that runs in a host."""

    def __init__(
        self,
        host: PackageHost,
        session: AccessSession,
        opened: DecryptedConnection | None,
        source: PackageTrigger,
        options: TriggerReadOptions,
    ) -> None:
        self._received: list[TriggerItem] = []
        self._changed = asyncio.Event()
        self._credits = options.context.prefetch
        self._fields = source.fields
        self._is_at_end = False
        arguments = (
            source.trigger,
            source.fields,
            options.partition,
            options.position,
            asdict(options.context),
        )
        super().__init__(host, session, opened, "read", *arguments)

    async def take(self) -> list[TriggerItem]:
        while not self._received and not self._is_at_end:
            if self._error is not None:
                raise self._error
            self._changed.clear()
            await self._changed.wait()
        taken, self._received = self._received, []
        return taken

    async def acknowledge(self, count: int) -> None:
        self._credits += count
        operation = HostOperation(self.host, None, None, "acknowledge", self.number, count)
        operation.output_filter = self.output_filter
        try:
            await operation.result(None)
        except HostFailed as error:
            if error.code == NOT_ACKNOWLEDGED:
                cause = self._error or HostFailed(error.message, code="connection_failed")
                raise AcknowledgementNotSent(cause.message, code=cause.code) from None
            raise self._error or HostFailed(error.message, code=error.code) from None

    def fail(self, error: HostFailed) -> None:
        """Stop accepting events. Those already received can still be acknowledged."""
        self._error = self._error or error
        self._changed.set()

    async def close(self) -> None:
        """Stop the trigger, and wait briefly for it to disconnect from its server."""
        self.abandon()
        try:
            async with asyncio.timeout(self.host.owner.settings.host_stop_grace_s):
                await self._ended.wait()
        except TimeoutError:
            return

    def on_frame(self, kind: int, body: bytes) -> None:
        if kind != wire.SAY:
            super().on_frame(kind, body)
        elif body == b"null":
            self._is_at_end = self._error is None
        elif self._credits <= 0:
            raise ValueError("more events than the prefetch limit")
        elif self._error is None:
            self._credits -= 1
            try:
                self._received.append(self._read(body))
            except HostFailed as error:
                self.fail(error)
        self._changed.set()

    def end(self, error: HostFailed | None) -> None:
        super().end(error or HostFailed("the trigger is closed"))
        self._changed.set()

    def _read(self, body: bytes) -> TriggerItem:
        is_message, value, position, id, redelivered, behind, problem, rounded = msgspec.convert(
            unpack(body), TriggerItem
        )
        try:
            value = from_result(value, "the message")
        except StepFailed as error:
            value, problem = None, str(error)
        redactor = self.output_filter.redactor_for(body)
        if redactor.may_be_in(body) or b"\\\\" in body:  # Escapes inside a string are escaped twice here.
            self.output_filter.check_storable("a position", position or "", self._fields)
            if id and redactor.text(id) != id:
                id = sha256(id.encode()).hexdigest()
            ambiguous: list[str] = []
            value = codec.decode(redactor.value(codec.encode(value), ambiguous))
            if ambiguous:
                problem = problem or ambiguous_match_text(ambiguous[0], "it")
        problem = problem and self.output_filter.text(problem)
        return TriggerItem(
            is_message, value, position, id, redelivered, behind and min(behind, 2**53), problem, rounded
        )
