"""MariaDB as a real process on loopback. A test that needs it is skipped where `MARIADB` is None."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.packages.servers.certificates import certificates
from tests.support.servers.postgres import non_ephemeral_port
from tests.waiting import wait_for_process

MARIADB = shutil.which("mariadbd") or shutil.which("mariadbd", path="/usr/sbin")


class Mariadb:
    """A MariaDB server with a user that has all privileges."""

    user = "owner"
    password = "of-the-tëst"
    database = "shop"

    def __init__(self, folder: Path) -> None:
        self.port = non_ephemeral_port()
        made = certificates(("127.0.0.1",))
        made.write(folder)
        self.ca, self._folder = made.ca, folder
        self._options = [
            "--no-defaults",
            f"--datadir={folder}/data",
            f"--tmpdir={folder}",
            "--skip-name-resolve",
        ]
        self._options += [
            "--innodb-log-file-size=16M",
            "--innodb-flush-log-at-trx-commit=2",
            "--debug-no-sync",
        ]
        self._options += ["--user=root"] * (os.geteuid() == 0)
        subprocess.run(
            ["mariadb-install-db", *self._options, "--skip-test-db"], check=True, capture_output=True
        )
        (folder / "first.sql").write_text(
            "set names utf8mb4;\n"
            f"create database if not exists {self.database} character set utf8mb4;\n"
            f"grant all on *.* to {self.user} identified by '{self.password}' with grant option;\n"
        )

    def start(self, *, tls: bool = True) -> None:
        """Start the server, or restart it after `kill` with the same port and data."""
        folder, log = self._folder, self._folder / "log"
        options = [
            "--bind-address=127.0.0.1",
            f"--port={self.port}",
            "--socket=",
            f"--init-file={folder}/first.sql",
        ]
        options += (
            [f"--ssl-cert={folder}/certificate.pem", f"--ssl-key={folder}/key.pem"] if tls else ["--skip-ssl"]
        )
        with log.open("w") as output:
            self._process = subprocess.Popen(
                [MARIADB, *self._options, *options], stdout=output, stderr=output
            )
        try:
            wait_for_process(
                self._process, lambda: "ready for connections" in log.read_text(), log=log.read_text
            )
        except AssertionError:
            self.kill()
            raise

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


@contextmanager
def mariadb(folder: Path) -> Iterator[Mariadb]:
    server = Mariadb(folder)
    server.start()
    try:
        yield server
    finally:
        server.kill()
