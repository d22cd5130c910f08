"""Manages the server processes of a run. They start in order and are stopped by pid in reverse order."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from pwd import getpwnam
from time import monotonic
from types import TracebackType
from typing import Final

from benchmarks.harness.load_client import send_request

START_S_MAX: Final = 60.0
STOP_S_MAX: Final = 20.0


class PeerFailed(Exception):
    """A server is not running. The message includes its last output."""


class ChildProcesses:
    """The processes of one peer. The kernel kills them if this process is killed.

    Each has its own process group, so Ctrl-C does not reach it directly. They stay in our session, because Linux shares
    CPU time by session (autogroup).
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._running: list[tuple[subprocess.Popen[bytes], Path]] = []

    def __enter__(self) -> ChildProcesses:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process, _ in reversed(self._running):
            _end(process)

    def start(
        self,
        name: str,
        *command: str | Path,
        environment: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        user: str | None = None,
    ) -> int:
        """Start a process and return its pid. If we are root, it runs as `user`."""
        log = self.directory / f"{name}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *as_user(user), *map(str, command)],
                env={**os.environ, **(environment or {})},
                cwd=cwd or self.directory,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                process_group=0,
            )
        self._running.append((process, log))
        return process.pid

    def check(self) -> None:
        """Raise `PeerFailed` if any process has exited."""
        for process, log in self._running:
            if process.poll() is not None:
                raise PeerFailed(f"{log.stem} ended with {process.returncode}:\n{log.read_text()[-2000:]}")

    async def listening(self, port: int) -> None:
        """Wait until the port accepts connections. Raises `PeerFailed`."""
        deadline = monotonic() + START_S_MAX
        while monotonic() < deadline:
            self.check()
            try:
                _, writer = await asyncio.open_connection("127.0.0.1", port)
            except OSError:
                await asyncio.sleep(0.1)
                continue
            writer.close()
            return
        raise PeerFailed(f"nobody listens on port {port} after {START_S_MAX:g} s; logs in {self.directory}")

    async def answering(self, port: int, request: bytes) -> None:
        """Wait until the request succeeds, because a listening server may not be ready. Raises `PeerFailed`."""
        answer: object = None
        try:
            async with asyncio.timeout(START_S_MAX):
                while True:
                    self.check()
                    try:
                        status, answer = await send_request("127.0.0.1", port, request)
                    except OSError as error:
                        status, answer = 0, error
                    if 200 <= status < 300:
                        return
                    await asyncio.sleep(0.2)
        except TimeoutError:
            text = f"not ready after {START_S_MAX:g} s: {answer!r}; logs in {self.directory}"
            raise PeerFailed(text) from None


def as_user(name: str | None) -> list[str]:
    """Return the `setpriv` options for running as the user, if we are root."""
    if name is None or os.geteuid() != 0:
        return []
    account = getpwnam(name)
    return [f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--clear-groups"]


def _end(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        process.send_signal(signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):
            process.wait(STOP_S_MAX)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)  # kills whatever remains of its process group
    process.wait()
