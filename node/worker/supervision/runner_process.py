"""The node's handle on one runner process, which exchanges messages and tracks the cached plans.

It makes no decisions about tasks. It runs on the node's event loop, and notifies its owner through `RunnerEvents`.
"""

from __future__ import annotations

import os
from collections import OrderedDict
from collections.abc import Mapping
from typing import Final, Protocol

import msgspec

from node.language.packages.descriptions import PackageDescription
from node.supervision.framing import FrameSplitter, FrameTooLarge, encode_frame
from node.supervision.helper_process import module_command
from node.values.encryption import TenantKeys
from node.worker.hosts.connection_table import ConnectionTable
from node.worker.messages import FromRunner, RunnerSettings, ToConnection, ToForget, ToPlan
from node.worker.shared_page import PAGE_BYTES, SharedPage, create_page
from node.worker.supervision.child_process import ChildProcess, LaunchSpec, StartedChild, start_child
from thaiyyal.host import wire

_decoder: Final = msgspec.msgpack.Decoder(FromRunner)
_DIRECT_LAUNCH: Final = LaunchSpec()


class RunnerEvents(Protocol):
    """The callbacks through which a `RunnerProcess` notifies its owner."""

    def on_message(self, runner: RunnerProcess, message: FromRunner) -> None: ...

    def on_garbage(self, runner: RunnerProcess, reason: str) -> None:
        """Handle an invalid message. Nothing more is read from the runner."""

    def on_output(self, runner: RunnerProcess, stream: str, text: str) -> None:
        """Handle a line of standard output or error that bypassed Python's streams."""

    def on_death(self, runner: RunnerProcess, status: int) -> None:
        """Handle the runner's exit, after its last message. `status` is as in `subprocess`: -9 for SIGKILL."""


class RunnerProcess(ChildProcess):
    """A child process that runs `node.worker.runner`, and the sockets to it."""

    def __init__(
        self, child: StartedChild, page: SharedPage, settings: RunnerSettings, events: RunnerEvents
    ) -> None:
        self._events = events
        self._splitter = FrameSplitter(settings.frame_bytes_max)
        self._stop_grace_s = settings.stop_grace_s
        self.page = page
        # hash -> bytes of JSON, least recently used first
        self.plans: OrderedDict[bytes, int] = OrderedDict()
        self.plan_bytes = 0
        self.keys: dict[str, TenantKeys] = {}  # the keys sent to it, by tenant
        self.has_secrets = False  # It has at some point received secrets or classified values.
        self.connections: ConnectionTable | None = None  # set by the first task with a connection
        self._responses: bytearray | None = None  # set while its messages are being handled
        super().__init__(child, is_sandboxed=settings.is_sandboxed)

    @classmethod
    def start(
        cls,
        settings: RunnerSettings,
        environment: Mapping[str, str],
        events: RunnerEvents,
        launch: LaunchSpec = _DIRECT_LAUNCH,
    ) -> RunnerProcess:
        """Start a new interpreter. Raises `OSError`."""
        if settings.package is not None:  # The order of a set must be the same in a replay.
            environment = {
                name: value
                for name, value in environment.items()
                if settings.load or name == "PYTHONPATH" or not name.startswith("PYTHON")
            } | {"PYTHONHASHSEED": "0"}
        page_descriptor = create_page()
        try:
            page = SharedPage(page_descriptor)
            command = [*launch.command, *module_command("node.worker.runner")]
            child = start_child(
                LaunchSpec(command, (page_descriptor, *launch.descriptors), launch.has_limit_supervisor),
                [str(page_descriptor), str(settings.frame_bytes_max)],
                environment,
            )
        finally:
            os.close(page_descriptor)
        if launch.has_limit_supervisor and not settings.is_sandboxed:
            settings = msgspec.structs.replace(settings, parent_pid=child.pid)
        process = cls(child, page, settings, events)
        process.send(encode_frame(settings))
        return process

    def retire(self, *, is_idle: bool) -> None:
        """End the process. An idle one first gets a grace period to close its connections."""
        if is_idle and self.connections is not None:
            self.send(encode_frame(ToConnection(wire.RELEASE, 0, b"")))
            self._loop.call_later(self._stop_grace_s, self.kill)
        else:
            self.kill()

    def frames_for_plan(
        self, plan_hash: bytes, definition: bytes, packages: tuple[PackageDescription, ...] = ()
    ) -> bytearray:
        """Return the frames that load the plan into the runner. They are empty if it already has the plan."""
        if plan_hash in self.plans:
            self.plans.move_to_end(plan_hash)
            return bytearray()
        self.plans[plan_hash] = len(definition)
        self.plan_bytes += len(definition)
        return encode_frame(ToPlan(plan_hash, definition, packages))

    def frames_to_forget(self, *, plans_max: int, bytes_max: int) -> bytearray:
        """Return the frames that evict the runner's least recently used plans beyond the limits.

        A runner looks up a task's plan when it reads the task. A plan may therefore be evicted while its tasks run, but
        not before they are sent.
        """
        frames = bytearray()
        while len(self.plans) > 1 and (len(self.plans) > plans_max or self.plan_bytes > bytes_max):
            forgotten, size = self.plans.popitem(last=False)
            self.plan_bytes -= size
            frames += encode_frame(ToForget(forgotten))
        return frames

    def forget_plan(self, plan_hash: bytes) -> None:
        """Treat the plan as unknown to the runner, so that it is sent and compiled again next time."""
        self.plan_bytes -= self.plans.pop(plan_hash, 0)

    def respond(self, frame: bytearray) -> None:
        """Send a response. Immediate responses to requests that arrived together share one system call."""
        (self.send if self._responses is None else self._responses.extend)(frame)

    def _on_data(self, received: bytes) -> None:
        self._responses = responses = bytearray()
        try:
            for body in self._splitter.feed(received):
                self._events.on_message(self, _decoder.decode(body))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, FrameTooLarge) as error:
            self._stop_reading()
            self._events.on_garbage(self, str(error))
        finally:
            self._responses = None
            if responses:
                self.send(responses)

    def _on_output_line(self, stream: str, text: str) -> None:
        self._events.on_output(self, stream, text)

    def _on_exit(self, status: int) -> None:
        self._splitter = FrameSplitter(PAGE_BYTES)  # The last frame on the socket may be incomplete.
        self._on_data(self.page.saved_results())
        if self.connections is not None:
            self.connections.close()
        self._events.on_death(self, status)
        self.page.close()
