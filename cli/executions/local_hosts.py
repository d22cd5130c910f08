"""Runs the steps of packages for `run --local`, in the same host processes that a node uses.

A node's `HostManager` also handles tenants, sandboxes and eviction, none of which a local run has.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import click
import msgspec

from cli.executions.local_access import LocalAccess
from node.language.definition import Definition
from node.language.errors import StepFailed
from node.language.packages.pins import Packages
from node.language.steps.base import Step
from node.language.v2.steps.code import CODE
from node.language.values import Value
from node.worker.hosts.interfaces import DecryptedConnection, HostFailed
from node.worker.hosts.process import HostProcess
from node.worker.hosts.runner_calls import PackageCalls
from node.worker.messages import FromCalls, ToCalls
from node.worker.python_steps.user_steps import current_attempt
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import exit_text
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.host import wire

_SETTINGS: Final = WorkerSettings()


class LocalHosts:
    """Implements `Services.call_package` with one host for each package. `folders` has each package by pin."""

    def __init__(
        self, definition: Definition, packages: Packages, folders: Mapping[str, Path], access: LocalAccess
    ) -> None:
        self._definition = definition
        self._packages = packages
        self._folders = folders
        self._access = access
        self._hosts: dict[str, _Host] = {}

    async def start(self) -> None:
        """Start all hosts in advance, so that loading a package does not count against a step's timeout."""
        for host in [self._host_of(pin) for pin in self._folders]:
            await host.wait_until_loaded()

    async def __call__(self, step: Step, inputs: Sequence[Value]) -> Value:
        # The data of a `code` step is the request of a turn, which does not name the function.
        declared = (
            next(each for each in self._definition.steps if each.id == step.id) if step.type == CODE else step
        )
        pin, own = self._definition.package_of(declared), self._definition.parameters_of(declared)
        assert own is not None
        name, parameters = own
        connection = None
        if connection_name := self._definition.connection_of(step):
            schema = self._packages[pin].connections[parameters.connection].schema
            connection = self._access.connection(connection_name, parameters.connection, schema)
        host = self._host_of(pin)
        await host.wait_until_loaded()
        return await host.call(step, inputs, (pin, name, parameters.inputs), connection)

    async def close(self) -> None:
        """Close the connections, and wait until the hosts have exited."""
        await asyncio.gather(*(host.close() for host in self._hosts.values()))

    def _host_of(self, pin: str) -> _Host:
        if pin not in self._hosts or self._hosts[pin].has_crashed:
            self._hosts[pin] = _Host(pin, self._folders[pin], self._access)
        return self._hosts[pin]


class _Host:
    """One host process. It implements `HostEvents`, and the outbox of its `PackageCalls`."""

    def __init__(self, pin: str, folder: Path, access: LocalAccess) -> None:
        self.has_crashed = False
        self._pin = pin
        self._access = access
        self._calls = PackageCalls(self)
        self._numbers = itertools.count(1)
        self._running: dict[int, int] = {}  # The connection number of each call, or 0.
        self._connections: dict[int, DecryptedConnection] = {}
        self._requests: set[asyncio.Task[None]] = set()
        self._close_request = -1
        self._error = ""
        self._loaded, self._exited = asyncio.Event(), asyncio.Event()
        self._process = HostProcess(pin.partition("==")[0], folder, _SETTINGS, self, None)

    async def wait_until_loaded(self) -> None:
        try:
            await asyncio.wait_for(self._loaded.wait(), _SETTINGS.start_timeout_s)
        except TimeoutError:
            self.kill(f"it did not load within {_SETTINGS.start_timeout_s:g} s")

    async def call(
        self,
        step: Step,
        inputs: Sequence[Value],
        target: tuple[str, str, str],
        connection: DecryptedConnection | None,
    ) -> Value:
        """Run a step. `target` is as for `PackageCalls.call`. Raises `StepFailed`."""
        if self._error:
            text = f"the package {self._pin} failed to start: {self._error}"
            raise StepFailed(text, code="host_not_started", retryable=False)
        number = next(self._numbers)
        self._running[number] = 0 if connection is None else self._register(connection)
        try:
            return await self._calls.call(current_attempt.get(), number, step, inputs, target)
        except asyncio.CancelledError:
            self._process.send_frame(wire.CANCEL, number)
            raise
        finally:
            del self._running[number]

    async def close(self) -> None:
        self._close_request = next(self._numbers)
        self._process.send_frame(wire.DO, self._close_request, pack(["close", 0]))
        try:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._exited.wait(), _SETTINGS.host_stop_grace_s)
        finally:
            self._process.kill()
        await self._exited.wait()

    def send(self, message: FromCalls) -> None:
        for number, kind, body in message.frames:
            if number in self._running:
                head = wire.CALL_HEAD.pack(self._running[number], float("inf"), False)
                self._process.send_frame(kind, number, head + body if kind == wire.CALL else body)

    def on_frame(self, kind: int, number: int, body: bytes) -> None:
        if not self._loaded.is_set():
            if kind != wire.RESULT:
                self.kill(msgspec.convert(unpack(body), wire.Failure).message)
            self._loaded.set()
        elif kind == wire.REACH:
            task = asyncio.create_task(self._reach(number, *unpack(body)))
            self._requests.add(task)
            task.add_done_callback(self._requests.discard)
        elif number == self._close_request:
            self._process.kill()
        elif kind != wire.OPENED:
            self._calls.receive(ToCalls([(number, kind, body)]))

    def on_output(self, stream: str, text: str) -> None:
        click.echo(self._access.redaction.redacted(text), err=True)

    def on_death(self, status: int) -> None:
        self.has_crashed = self._loaded.is_set() and not self._error
        self._error = self._error or exit_text(status)
        failure = wire.Failure(f"the process of {self._pin} exited: {self._error}", "runner_died", False)
        self._calls.receive(ToCalls([(number, wire.FAILED, pack(failure)) for number in self._running]))
        self._loaded.set()
        self._exited.set()

    def kill(self, reason: str) -> None:
        self._error = self._error or reason
        self._process.kill()

    def _register(self, connection: DecryptedConnection) -> int:
        """Return the number of a connection, which is sent to the host on first use."""
        number = next((number for number, each in self._connections.items() if each == connection), 0)
        if not number:
            self._connections[number := next(self._numbers)] = connection
            self._process.send_frame(wire.KEEP, number, pack([connection.type, connection.fields]))
        return number

    async def _reach(self, connection: int, request: int, target: str, port: int | None) -> None:
        found, failure = None, None
        try:
            found = await self._access.reach(self._connections[connection], target, port)
        except HostFailed as error:
            failure = wire.Failure(
                error.message, error.code, error.retryable, "ConnectionFailed", error.field
            )
        except ValueError as error:
            failure = wire.Failure(
                f"invalid host or path: {error}", "address_refused", False, "ConnectionFailed"
            )
        self._process.send_frame(wire.REACHED, connection, pack([request, found, failure]))
