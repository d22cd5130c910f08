"""The process of one host: how it is started, with or without a wall, and the frames to and from it."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
from pathlib import Path
from typing import Final, Protocol

import msgspec

from node.rights.steps import StepRights
from node.worker.child import ChildProcess, Launch
from node.worker.settings import WorkerSettings
from node.worker.walls.folders import FolderRefused
from node.worker.walls.wall import FIRST_PROCESS, PACKAGE, Wall
from node.worker.walls.walled import folders_max
from thaiyyal.host import wire

_PROGRAM: Final = str(Path(wire.__file__).with_name("__main__.py"))
_OF_THE_NODES_PYTHON: Final = ("PYTHONPATH", "VIRTUAL_ENV", "THAIYYAL_PACKAGES")


class HostEvents(Protocol):
    """What the process tells its owner."""

    def on_frame(self, kind: int, number: int, body: bytes) -> None:
        """Raises ValueError for what is no message."""

    def on_output(self, stream: str, text: str) -> None: ...

    def on_death(self, status: int) -> None: ...

    def kill(self, reason: str) -> None: ...


class HostProcess(ChildProcess):
    """`hatch`: by which one behind a wall hands out its sockets."""

    def __init__(
        self,
        name: str,
        folder: Path,
        settings: WorkerSettings,
        events: HostEvents,
        walled: tuple[Wall, StepRights] | None,
    ) -> None:
        """Starts it. Raises OSError."""
        self._events = events
        self._received = bytearray()
        self._held = bytearray()
        self.hatch: socket.socket | None = None
        setup = wire.Setup(
            name=name,
            folder=str(folder.absolute()),
            parent_pid=os.getpid(),
            address_space_bytes_max=settings.address_space_bytes_max,
            open_files_max=settings.open_files_max,
            user=None if settings.user is None else settings.user.becoming,
            hatch=-1,
            ports=(),
        )
        launch, environment = Launch(), settings.scrubbed_environment(os.environ, [])
        with contextlib.ExitStack() as stack, contextlib.ExitStack() as unless_started:
            if walled is not None:
                wall, rights = walled
                launch = stack.enter_context(wall.launch(_folders(wall, rights, stack), package=setup.folder))
                self.hatch, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
                unless_started.enter_context(self.hatch).setblocking(False)
                hatch = stack.enter_context(theirs).fileno()
                launch, environment = Launch(launch.command, (*launch.descriptors, hatch)), wall.environment
                setup = setup._replace(
                    folder=PACKAGE, parent_pid=FIRST_PROCESS, user=None, hatch=hatch, ports=rights.ports
                )
            super().__init__(
                Launch([*launch.command, sys.executable, "-I", "-S", "-u", _PROGRAM], launch.descriptors),
                [json.dumps(setup)],
                {name: value for name, value in environment.items() if name not in _OF_THE_NODES_PYTHON},
                is_walled=walled is not None,
            )
            unless_started.pop_all()

    def say(self, kind: int, number: int, body: bytes = b"") -> None:
        """With all else of this turn of the loop."""
        if not self._held:
            self._loop.call_soon(self._flush)
        self._held += wire.HEAD.pack(len(body), kind, number)
        self._held += body

    def _flush(self) -> None:
        held, self._held = self._held, bytearray()
        self.send(held)

    def _take(self, received: bytes) -> None:
        self._received += received
        try:
            for frame in wire.frames_of(self._received):
                self._events.on_frame(*frame)
        except (ValueError, msgspec.MsgspecError, RecursionError):
            self._stop_reading()
            self._events.kill("it sent what is no message")

    def _take_output(self, stream: str, text: str) -> None:
        self._events.on_output(stream, text)

    def _died(self, status: int) -> None:
        if self.hatch is not None:
            self.hatch.close()
        self._events.on_death(status)


def _folders(wall: Wall, rights: StepRights, stack: contextlib.ExitStack) -> dict[str, int]:
    opened = {}
    for folder in rights.folders[:folders_max]:
        with contextlib.suppress(FolderRefused):
            opened[folder] = wall.folders.open(folder, rights.tenant)
            stack.callback(os.close, opened[folder])
    return opened
