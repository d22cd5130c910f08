"""The base class for test servers that can be killed and restarted with the same ports and files."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Self

from tests.packages.servers.certificates import certificates
from tests.support.servers.postgres import non_ephemeral_port
from tests.waiting import wait_for_process

READY_TIMEOUT_S = 240.0


class Broker:
    """A server process on 127.0.0.1.

    `port` is unencrypted. `tls_port` has a certificate for localhost, and requires a user and password.
    """

    user = "tester"
    password = "of-the/test:@1"
    says_when_ready = ""

    def __enter__(self) -> Self:
        with ExitStack() as self._stack:
            self.folder = Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="broker-")))
            self.port, self.tls_port, *self._other_ports = _free_ports(5)
            self.certificates = certificates(("localhost",))
            self.certificates.write(self.folder)
            self._environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "LANG": "C.UTF-8"}
            self._command = self._prepare()
            self.start()
            self._stack = self._stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def plain(self) -> dict[str, Any]:
        """Return the connection fields for the unencrypted port."""
        return {"host": "127.0.0.1", "port": self.port, "tls": "off"}

    def secured(self) -> dict[str, Any]:
        login = {"user": self.user, "password": self.password}
        return {"host": "localhost", "port": self.tls_port, "ca": self.certificates.ca, **login}

    def start(self) -> None:
        log = self.folder / "log"
        self.process = self._spawn(self._command, log)
        wait_for_process(
            self.process,
            lambda: self.says_when_ready in log.read_text(errors="replace"),
            log=lambda: log.read_text(errors="replace")[-5000:],
            timeout_s=READY_TIMEOUT_S,
        )

    def kill(self) -> None:
        _kill(self.process)

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Suspend the process, so that its sockets stay open but it does not respond."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def _prepare(self) -> list[str]:
        """Write the server's files, and return its command line."""
        raise NotImplementedError

    def _spawn(self, command: list[str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("wb") as out:
            how: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": out}
            process = subprocess.Popen(command, cwd=self.folder, env=self._environment, **how)
        self._stack.callback(_kill, process)
        return process


def _kill(process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGKILL)
    process.wait()


def _free_ports(count: int) -> list[int]:
    found: set[int] = set()
    while len(found) < count:
        found.add(non_ephemeral_port())
    return list(found)
