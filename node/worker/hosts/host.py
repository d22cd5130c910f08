"""The node's handle on one package host: a runner that serves operations instead of tasks.

    requested ──► package installed ──► slot granted, started ──► ready ──► leaving: no new leases ──► gone

Each `HostOperation` holds a lease on its host, from before the host is ready until the operation ends.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from node.authorization.step_evaluator import StepPermissions
from node.supervision.framing import encode_frame
from node.system import clocks
from node.worker.broker.access_broker import AccessSession
from node.worker.hosts.connection_table import ConnectionTable
from node.worker.hosts.interfaces import HostFailed
from node.worker.messages import FromConnection, FromLog, FromRunner, LogLine, PackageSetup, ToConnection
from node.worker.sandbox.builder import SandboxBuilder
from node.worker.sandbox.profiles import SandboxProfile
from node.worker.sandbox.sandboxed_runner import SandboxedRunner
from node.worker.step_log import WITHHELD, log_to_logger
from node.worker.supervision.child_process import LaunchSpec, exit_text
from node.worker.supervision.dedicated_runner import DedicatedRunner
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import LostRunner, RunnerSlot
from thaiyyal.contract.serialization import pack
from thaiyyal.host import wire

if TYPE_CHECKING:
    from node.worker.hosts.manager import HostManager
    from node.worker.hosts.operations import HostOperation

log = logging.getLogger("thaiyyal.worker")


class HostKey(NamedTuple):
    """Identifies a host. Operations with the same key share one."""

    pin: str
    tenant: str
    rights: StepPermissions | None  # set if the host is sandboxed
    group: int = 0  # 0 for single operations, positive for triggers, negative for a description
    is_for_steps: bool = False  # It runs only the calls of steps, which no test or replay may stall or kill.


class PackageHost:
    """Tracks the lifecycle, leases and connections of one host. `error` is None until the host is gone."""

    def __init__(self, key: HostKey, owner: HostManager) -> None:
        self.key: Final = key
        self.owner: Final = owner
        self.numbers: Final = itertools.count(1)
        self.leases: Final[dict[int, HostOperation]] = {}
        self.connections: Final = ConnectionTable(owner, self.send_frame, is_sandboxed=key.rights is not None)
        self.folder: Path | None = None
        self.process: RunnerProcess | None = None
        self.error: HostFailed | None = None
        self.is_ready = self.is_leaving = self.is_ending = False
        self.has_secrets = key.group > 0  # or values that may need encryption
        self.kill_reason = ""
        self.ready_at = self.used_at = clocks.awake()
        self.eviction_requested_at = self.used_at
        self._tasks: set[asyncio.Task[None]] = set()
        self._last_output = ""
        self._pinged_at, self._has_responded = 0.0, True

    def run(self, work: Any) -> None:
        """Run `work` in a background task that is cancelled when the host is gone."""
        task = asyncio.create_task(work, name=f"host of {self.key.pin}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # ---- lifecycle

    def start(self, get_sandbox: Callable[[], SandboxBuilder]) -> None:
        """Start the process. The package must be installed, and the host must have a slot."""
        assert self.folder is not None
        package = PackageSetup(self.key.pin, str(self.folder.absolute()), needs_modules=False, is_host=True)
        settings = replace(self.owner.settings, http_clients={}, payload_dir="")
        owner: dict[str, Any] = {"settings": settings, "events": self, "on_gone": self._on_exit}
        try:
            if self.key.rights is None:
                self._runner = DedicatedRunner(LaunchSpec(), package, **owner)
            else:
                profile = SandboxProfile(self.key.rights, "", package)
                self._runner = SandboxedRunner(
                    get_sandbox(), profile, access_broker=self.owner.access_broker, **owner
                )
                self._runner.more_sessions = self._access_sessions
        except OSError as error:
            self.fail_start(str(error))
            return
        self.process = self._runner.runner.process
        assert self.process is not None
        self.process.connections = self.connections

    def end(self) -> None:
        """Stop the host. If it is idle, it gets a grace period to close its connections."""
        self.is_leaving = self.is_ending = True
        if self.process is None:
            self.fail_start("it is no longer needed")
        elif self.is_ready and not self.leases:
            self._runner.end()
        else:
            self.kill("its node is stopping, or its package was deleted")

    def check_liveness(self, now: float, within_s: float) -> None:
        """Ping the host, and kill it if it did not respond to the previous ping.

        Otherwise, a trigger that blocks the event loop would look like one that has no messages. A blocked host
        of steps is not killed, but gets no new calls, and returns those that have not started.
        """
        if now - self._pinged_at < within_s:
            return
        if not self._has_responded and self.key.is_for_steps:
            self.is_leaving = True
            for number in self.leases:
                self.send_frame(wire.RECALL, number)
            self._pinged_at = now
            return
        if not self._has_responded:
            self.kill(f"it has not responded for {within_s:g} s: a trigger blocks its event loop")
        self._pinged_at, self._has_responded = now, False
        self.send_frame(wire.DO, next(self.numbers), pack(["ping", 0]))

    def kill(self, reason: str) -> None:
        """Kill the process. Its operations end later."""
        assert self.process is not None
        self.kill_reason = self.kill_reason or reason
        self.is_leaving = True
        self.process.kill()

    def fail_start(self, why: str, code: str = "host_not_started") -> None:
        self._on_gone(HostFailed(f"the package {self.key.pin} failed to start: {why}", code=code))

    def _on_exit(self, runner: DedicatedRunner, lost: LostRunner, failure: str) -> None:
        if not self.is_ready:
            self.fail_start(self.kill_reason or failure)
            return
        how = (
            f"was stopped: {self.kill_reason}"
            if self.kill_reason
            else f"exited unexpectedly: {exit_text(lost.status)}"
        )
        if not self.is_ending:
            log.warning(
                "host lost", extra={"event": "worker.host_lost", "package": self.key.pin, "reason": how}
            )
        self._on_gone(HostFailed(f"the host of {self.key.pin} {how}"))

    def _on_gone(self, error: HostFailed) -> None:
        self.error, self.is_leaving, self.is_ready = error, True, False
        for task in self._tasks:
            task.cancel()
        for lease in list(self.leases.values()):
            lease.end(error)
        self.owner.schedule_reconcile()

    def send_frame(self, kind: int, number: int, body: bytes = b"") -> None:
        assert self.process is not None
        self.process.send(encode_frame(ToConnection(kind, number, body)))

    def _access_sessions(self) -> list[AccessSession]:
        return [
            each.access_session for each in self.leases.values() if each.is_running and each.access_session
        ]

    # ---- RunnerOwner

    def on_ready(self, runner: RunnerSlot) -> None:
        self.is_ready = not self.kill_reason
        self.ready_at = self.used_at = clocks.awake()
        for lease in list(self.leases.values()) if self.is_ready else ():
            lease.on_ready()

    def on_message(self, runner: RunnerSlot, message: FromRunner) -> None:
        assert self.process is not None
        if isinstance(message, FromLog) and self.process.output_budget_allows(len(message.text) + 1):
            self.on_output(runner, message.stream, message.text)
        elif isinstance(message, FromConnection) and self.is_ready:
            try:
                self._on_frame(message.kind, message.number, message.body)
            except ValueError as error:  # The process stops reading, and calls `on_garbage`.
                raise msgspec.DecodeError from error

    def _on_frame(self, kind: int, number: int, body: bytes) -> None:
        if kind >= wire.REACH:
            self.connections.on_frame(kind, number, body)
        elif (lease := self.leases.get(number)) is not None and lease.is_running:
            lease.on_frame(kind, body)
        else:
            self._has_responded = True

    def on_garbage(self, runner: RunnerSlot, reason: str) -> None:
        self.kill("it sent an invalid message")

    def on_output(self, runner: RunnerSlot, stream: str, text: str) -> None:
        assert self.process is not None
        text = f"{self.key.pin}: {WITHHELD if self.has_secrets else text}"
        if text != self._last_output:
            log_to_logger([LogLine(text, "stderr" if stream == "stderr" else "stdout", self.process.pid)])
        self._last_output = text
