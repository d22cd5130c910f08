"""Starts the process of a package host, optionally in a sandbox, and exchanges frames with it."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Protocol

import msgspec

from node.authorization.step_evaluator import StepPermissions
from node.worker.sandbox.builder import FIRST_PROCESS, PACKAGE, SandboxBuilder
from node.worker.sandbox.folders import FolderRefused, folders_max
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import ChildProcess, LaunchSpec, start_child
from thaiyyal.host import wire

_PROGRAM: Final = str(Path(wire.__file__).with_name("__main__.py"))
_NODE_PYTHON_VARIABLES: Final = ("PYTHON", "VIRTUAL_ENV", "THAIYYAL_PACKAGES")


class HostEvents(Protocol):
    """The callbacks through which a `HostProcess` notifies its owner."""

    def on_frame(self, kind: int, number: int, body: bytes) -> None:
        """Handle a frame. Raises `ValueError` if the frame is invalid."""

    def on_output(self, stream: str, text: str) -> None: ...

    def on_death(self, status: int) -> None: ...

    def kill(self, reason: str) -> None: ...


class HostProcess(ChildProcess):
    """The process of one package host. A sandboxed one passes its sockets to the node over `handoff`."""

    def __init__(
        self,
        name: str,
        folder: Path,
        settings: WorkerSettings,
        events: HostEvents,
        sandboxed: tuple[SandboxBuilder, StepPermissions] | None,
    ) -> None:
        """Start the process. Raises `OSError`."""
        self._events = events
        self._received = bytearray()
        self._outgoing = bytearray()
        self.handoff: socket.socket | None = None
        setup = wire.HostSetup(
            name=name,
            folder=str(folder.absolute()),
            msgspec_init=msgspec.__file__,
            parent_pid=os.getpid(),
            address_space_bytes_max=settings.address_space_bytes_max,
            open_files_max=settings.open_files_max,
            user=None if settings.user is None else settings.user.credentials,
            hatch=-1,
            ports=(),
        )
        launch, environment = LaunchSpec(), settings.scrubbed_environment(os.environ, [])
        with contextlib.ExitStack() as stack, contextlib.ExitStack() as unless_started:
            if sandboxed is not None:
                sandbox, rights = sandboxed
                launch = stack.enter_context(
                    sandbox.launch(_folders(sandbox, rights, stack), package=setup.folder)
                )
                self.handoff, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
                unless_started.enter_context(self.handoff).setblocking(False)
                handoff_fd = stack.enter_context(theirs).fileno()
                launch, environment = (
                    LaunchSpec(launch.command, (*launch.descriptors, handoff_fd)),
                    sandbox.environment,
                )
                setup = setup._replace(
                    folder=PACKAGE, parent_pid=FIRST_PROCESS, user=None, hatch=handoff_fd, ports=rights.ports
                )
            command = [*launch.command, sys.executable, "-P", "-s", "-S", "-u", _PROGRAM]
            child = start_child(
                LaunchSpec(command, launch.descriptors), [json.dumps(setup)], _isolated(environment)
            )
            super().__init__(child, is_sandboxed=sandboxed is not None)
            unless_started.pop_all()

    def send_frame(self, kind: int, number: int, body: bytes = b"") -> None:
        """Queue a frame. All frames of one loop iteration are sent together."""
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        self._outgoing += wire.HEAD.pack(len(body), kind, number)
        self._outgoing += body

    def _flush(self) -> None:
        outgoing, self._outgoing = self._outgoing, bytearray()
        self.send(outgoing)

    def _on_data(self, received: bytes) -> None:
        self._received += received
        try:
            for frame in wire.take_frames(self._received):
                self._events.on_frame(*frame)
        except (ValueError, msgspec.MsgspecError, RecursionError):
            self._stop_reading()
            self._events.kill("it sent an invalid message")

    def _on_output_line(self, stream: str, text: str) -> None:
        self._events.on_output(stream, text)

    def _on_exit(self, status: int) -> None:
        if self.handoff is not None:
            self.handoff.close()
        self._events.on_death(status)


def _isolated(environment: Mapping[str, str]) -> dict[str, str]:
    """Remove the variables that `python -I` ignores, and fix the hash seed, so that the order of a set replays."""
    kept = {name: value for name, value in environment.items() if not name.startswith(_NODE_PYTHON_VARIABLES)}
    return kept | {"PYTHONHASHSEED": "0"}


def _folders(sandbox: SandboxBuilder, rights: StepPermissions, stack: contextlib.ExitStack) -> dict[str, int]:
    opened = {}
    for folder in rights.folders[:folders_max]:
        with contextlib.suppress(FolderRefused):
            opened[folder] = sandbox.folders.open(folder, rights.tenant)
            stack.callback(os.close, opened[folder])
    return opened
