"""PostgreSQL as a real process on loopback. A test that needs it is skipped where `POSTGRES` is None."""

from __future__ import annotations

import os
import pwd
import random
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from tests.waiting import eventually, wait_for_process

_FOUND = shutil.which("postgres") or max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
POSTGRES = Path(_FOUND).resolve() if _FOUND else None


class Postgres:
    """A server on 127.0.0.1 with one superuser. Every login needs a password."""

    user = "postgres"
    password = "of-the-test"
    database = "postgres"

    def __init__(self, directory: Path, log: IO[bytes], settings: Mapping[str, object]) -> None:
        self.port = non_ephemeral_port()
        self._directory, self._log = directory, log
        self._settings = [f"--{name}={value}" for name, value in settings.items()]
        self._how: dict[str, Any] = {"cwd": directory, "stdout": log, "stderr": log, "env": {"LC_ALL": "C"}}
        self._process: subprocess.Popen[bytes] | None = None

    def create(self, files: Mapping[str, str]) -> None:
        for name, text in {"password": self.password, **files}.items():
            (self._directory / name).write_text(text)
            (self._directory / name).chmod(0o600)
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self._how |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            for path in (self._directory, *self._directory.iterdir()):
                os.chown(path, nobody.pw_uid, nobody.pw_gid)
        made = [POSTGRES.with_name("initdb"), "-D", "data", "-U", self.user, "--pwfile=password"]
        subprocess.run(
            [*made, "--auth=scram-sha-256", "--encoding=UTF8", "--no-sync"], check=True, **self._how
        )

    def start(self) -> None:
        """Start the server. After `kill`, it restarts with the same port and data."""
        options = ["-D", "data", "-h", "127.0.0.1", "-p", str(self.port), "-k", "", "-F", *self._settings]
        self._process = subprocess.Popen([POSTGRES, *options], **self._how)
        wait_for_process(self._process, self._is_ready, log=self._log_text)

    def _log_text(self) -> str:
        self._log.seek(0)
        return self._log.read().decode(errors="replace")

    def kill(self) -> None:
        """Send SIGKILL to the server and to its children, each of which has its own process group."""
        self._process.send_signal(signal.SIGSTOP)
        os.waitpid(self._process.pid, os.WUNTRACED)
        children = [
            each for each in Path("/proc").glob("[0-9]*") if _state(each)[1] == str(self._process.pid)
        ]
        for child in children:
            os.kill(int(child.name), signal.SIGKILL)
        eventually(lambda: all(_state(child)[0] == "Z" for child in children), every_s=0.005)
        self._process.kill()
        self._process.wait()

    def restart_as_standby(self) -> None:
        """Restart in recovery mode, which lasts until `pg_promote()` is called."""
        self._process.send_signal(signal.SIGINT)
        self._process.wait()
        (self._directory / "data" / "standby.signal").touch()
        (self._directory / "data" / "standby.signal").chmod(0o666)
        self.start()

    def stop(self) -> None:
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)  # Immediate shutdown, including the children.
            self._process.wait()

    def _is_ready(self) -> bool:
        with suppress(FileNotFoundError):
            told = (self._directory / "data" / "postmaster.pid").read_text().split()
            return told[:1] + told[-1:] == [str(self._process.pid), "ready"]
        return False


@contextmanager
def postgres(files: Mapping[str, str] | None = None, **settings: object) -> Iterator[Postgres]:
    """Run a server for the duration of the block. A setting can refer to one of `files` as `../NAME`.

    The server gets its own temporary folder, because it cannot run as root and other users cannot enter pytest's
    folders.
    """
    assert POSTGRES is not None
    with tempfile.TemporaryDirectory(prefix="postgres-") as name, tempfile.TemporaryFile() as log:
        server = Postgres(Path(name), log, settings)
        try:
            server.create(files or {})
            server.start()
            yield server
        finally:
            server.stop()


def non_ephemeral_port() -> int:
    """Return a free port below the ephemeral range, so that no client takes it while the server is down."""
    while True:
        port = random.SystemRandom().randrange(12_000, 20_000)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


def _state(process: Path) -> list[str]:
    """Return the state and the parent pid of a process."""
    try:
        return (process / "stat").read_text().rpartition(")")[2].split()[:2]
    except OSError:
        return ["Z", ""]
