"""Servers that a run needs: started in order, ended by pid in reverse."""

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
    """A server does not run; the text has what it printed last."""


class ChildProcesses:
    """Processes of one peer. Each leads a group of its own, so that Ctrl-C reaches them through us only, but in our
    session: Linux shares processors out by session (autogroup). The kernel ends them if we are killed."""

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
        """Its pid. `user`: who runs it when we are root."""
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
        """Raises PeerFailed when one has ended."""
        for process, log in self._running:
            if process.poll() is not None:
                raise PeerFailed(f"{log.stem} ended with {process.returncode}:\n{log.read_text()[-2000:]}")

    async def listening(self, port: int) -> None:
        """Until somebody accepts connections there. Raises PeerFailed."""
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
        """Until this request succeeds: who listens is not always ready. Raises PeerFailed."""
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
    """Options of setpriv."""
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
        os.killpg(process.pid, signal.SIGKILL)  # what it has left behind, itself included
    process.wait()
