"""Runs PgBouncer on loopback in front of a test's PostgreSQL. Tests that need it are skipped if it is not unpacked."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.packages.servers.daemons import DEBIAN, chown_to_account, daemon, free_ports
from tests.support.servers.postgres import Postgres

PGBOUNCER = DEBIAN / "usr/sbin/pgbouncer"


@contextmanager
def pgbouncer(server: Postgres, pool_mode: str) -> Iterator[int]:
    """Yield the port. Consecutive transactions use different server sessions whenever several are open."""
    (port,) = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="pgbouncer-") as name:
        folder = Path(name)
        # PgBouncer refuses to run as root, and another user may be unable to read the checkout.
        for file in (
            PGBOUNCER,
            *DEBIAN.glob("usr/lib/*/libcares.so.2"),
            *DEBIAN.glob("usr/lib/*/libevent-*.so.7"),
        ):
            shutil.copy(file, folder)
        (folder / "users").write_text(f'"{server.user}" "{server.password}"\n')
        (folder / "settings.ini").write_text(
            f"[databases]\n{server.database} = host=127.0.0.1 port={server.port}\n"
            f"latin = host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            f"auth_type = scram-sha-256\nauth_file = users\npool_mode = {pool_mode}\nserver_round_robin = 1\n"
        )
        command = [folder / "pgbouncer", "settings.ini"]
        with daemon(command, [port], cwd=folder, env={"LD_LIBRARY_PATH": name}, **chown_to_account(folder)):
            yield port
