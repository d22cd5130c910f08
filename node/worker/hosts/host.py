"""The node's handle on one package host.

    requested ──► package installed ──► slot granted, started ──► ready ──► leaving: no new leases ──► gone

Each `HostOperation` holds a lease on its host, from before the host is ready until the operation ends.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import msgspec

from node import clocks
from node.authorization.step_evaluator import StepPermissions
from node.worker.broker.access_broker import AccessSession
from node.worker.hosts.connection_table import ConnectionOwner, ConnectionTable
from node.worker.hosts.interfaces import HostFailed
from node.worker.hosts.output_filter import TEXT_CHARS_MAX
from node.worker.hosts.process import HostProcess
from node.worker.messages import LogLine
from node.worker.sandbox.builder import SandboxBuilder
from node.worker.sandbox.socket_handoff import SocketsInvalid, receive_sockets
from node.worker.step_log import WITHHELD, log_to_logger
from node.worker.supervision.child_process import exit_text
from thaiyyal.contract.serialization import pack
from thaiyyal.host import wire

if TYPE_CHECKING:
    from node.worker.connections.egress_proxy import EgressProxy
    from node.worker.hosts.operations import HostOperation

log = logging.getLogger("thaiyyal.worker")


class HostKey(NamedTuple):
    """Identifies a host. Operations with the same key share one."""

    pin: str
    tenant: str
    rights: StepPermissions | None  # set if the host is sandboxed
    group: int = 0  # 0 for single operations, positive for triggers, negative for a description


class HostOwner(ConnectionOwner, Protocol):
    """The members of `HostManager` that a host uses."""

    def schedule_reconcile(self) -> None: ...


class PackageHost:
    """Tracks the lifecycle, leases and connections of one host. `error` is None until the host is gone."""

    def __init__(self, key: HostKey, owner: HostOwner) -> None:
        self.key: Final = key
        self.owner: Final = owner
        self.numbers: Final = itertools.count(1)
        self.leases: Final[dict[int, HostOperation]] = {}
        self.connections: Final = ConnectionTable(owner, self.send_frame, is_sandboxed=key.rights is not None)
        self.folder: Path | None = None
        self.process: HostProcess | None = None
        self.error: HostFailed | None = None
        self.is_ready = self.is_leaving = self.is_ending = False
        self.has_secrets = key.group > 0  # or values that may need encryption
        self.kill_reason = ""
        self.ready_at = self.used_at = clocks.awake()
        self.eviction_requested_at = self.used_at
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._egress_proxy: EgressProxy | None = None
        self._last_output = ""
        self._close_request = -1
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
        settings, rights = self.owner.settings, self.key.rights
        try:
            sandboxed = None if rights is None else (get_sandbox(), rights)
            self.process = HostProcess(
                self.key.pin.partition("==")[0], self.folder, settings, self, sandboxed
            )
        except OSError as error:
            self.fail_start(str(error))
            return
        self._kill_after(settings.start_timeout_s, f"it did not load within {settings.start_timeout_s:g} s")

    def end(self) -> None:
        """Stop the host. If it is idle, it gets a grace period to close its connections."""
        self.is_leaving = self.is_ending = True
        if self.process is None:
            self.fail_start("it is no longer needed")
        elif self.is_ready and not self.leases:
            self._close_request = self._send_request("close")
            self._kill_after(self.owner.settings.host_stop_grace_s, "it is no longer needed")
        else:
            self.kill("its node is stopping, or its package was deleted")

    def check_liveness(self, now: float, within_s: float) -> None:
        """Ping the host, and kill it if it did not respond to the previous ping.

        Otherwise, a trigger that blocks the event loop would look like one that has no messages.
        """
        if now - self._pinged_at < within_s:
            return
        if not self._has_responded:
            self.kill(f"it has not responded for {within_s:g} s: a trigger blocks its event loop")
        self._pinged_at, self._has_responded = now, False
        self._send_request("ping")

    def _send_request(self, what: str) -> int:
        """Send a request that belongs to no lease, and return its number."""
        self.send_frame(wire.DO, number := next(self.numbers), pack([what, 0]))
        return number

    def kill(self, reason: str) -> None:
        """Kill the process. `on_death` is called later."""
        assert self.process is not None
        self.kill_reason = self.kill_reason or reason
        self.is_leaving = True
        self.process.kill()

    def _kill_after(self, seconds: float, reason: str) -> None:
        self._timer = asyncio.get_running_loop().call_later(seconds, self.kill, reason)

    def fail_start(self, why: str, code: str = "host_not_started") -> None:
        self._on_gone(HostFailed(f"the package {self.key.pin} failed to start: {why}", code=code))

    def on_death(self, status: int) -> None:
        if not self.is_ready:
            self.fail_start(self.kill_reason or f"{exit_text(status)} {self._last_output}".strip())
            return
        how = (
            f"was stopped: {self.kill_reason}"
            if self.kill_reason
            else f"exited unexpectedly: {exit_text(status)}"
        )
        if not self.is_ending:
            log.warning(
                "host lost", extra={"event": "worker.host_lost", "package": self.key.pin, "reason": how}
            )
        self._on_gone(HostFailed(f"the host of {self.key.pin} {how}"))

    def _on_gone(self, error: HostFailed) -> None:
        self.error, self.is_leaving, self.is_ready = error, True, False
        if self._timer is not None:
            self._timer.cancel()
        if self._egress_proxy is not None:
            self._egress_proxy.close()
        self.connections.close()
        for task in self._tasks:
            task.cancel()
        for lease in list(self.leases.values()):
            lease.is_running = False
            lease.end(error)
        self.owner.schedule_reconcile()

    # ---- messages from the host

    def on_frame(self, kind: int, number: int, body: bytes) -> None:
        if not self.is_ready:
            self._on_loaded(kind, body)
        elif kind >= wire.REACH:
            self.connections.on_frame(kind, number, body)
        elif (lease := self.leases.get(number)) is not None and lease.is_running:
            lease.is_running = kind == wire.SAY
            try:
                lease.on_frame(kind, body)
            except (ValueError, msgspec.MsgspecError):
                lease.is_running = True  # The call has no valid response, and is lost with the host.
                raise
        elif number == self._close_request:
            self.kill("it is no longer needed")
        else:
            self._has_responded = True

    def on_output(self, stream: str, text: str) -> None:
        assert self.process is not None
        if not self.is_ready:
            self._last_output = text[:TEXT_CHARS_MAX]
        text = f"{self.key.pin}: {WITHHELD if self.has_secrets and self.is_ready else text}"
        if text != self._last_output:
            log_to_logger([LogLine(text, "stderr" if stream == "stderr" else "stdout", self.process.pid)])
        if self.is_ready:
            self._last_output = text

    def _on_loaded(self, kind: int, body: bytes) -> None:
        assert self._timer is not None
        self._timer.cancel()
        if kind != wire.RESULT:
            self.kill(self.connections.output_filter(None, None).decode_failure(body).message)
        if self.kill_reason or not self._start_egress_proxy():
            return
        self.is_ready = True
        self.ready_at = self.used_at = clocks.awake()
        for lease in list(self.leases.values()):
            lease.on_ready()

    def _start_egress_proxy(self) -> bool:
        assert self.process is not None
        rights, handoff = self.key.rights, self.process.handoff
        if rights is None or handoff is None:
            return True
        from node.worker.connections.egress_proxy import EgressProxy

        try:
            resolver, *listeners = receive_sockets(handoff, rights.ports)
        except SocketsInvalid as error:
            self.kill(f"its sockets are invalid: {error}")
            return False
        self._egress_proxy = EgressProxy(
            access_broker=self.owner.access_broker,
            settings=self.owner.settings,
            rights=rights,
            resolver=resolver,
            listeners=listeners,
            sessions=self._access_sessions,
            checked_addresses=self.connections.addresses_of,
        )
        return True

    def _access_sessions(self) -> list[AccessSession]:
        """Return the sessions that own new network connections: the running calls, or else the last users."""
        running = [
            each.access_session
            for each in self.leases.values()
            if each.is_running and each.access_session is not None
        ]
        return running or self.connections.last_users()

    def send_frame(self, kind: int, number: int, body: bytes = b"") -> None:
        assert self.process is not None
        self.process.send_frame(kind, number, body)
