"""DBOS with PostgreSQL, which its makers recommend for production, and with SQLite, its default."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from benchmarks.peers.child_processes import ChildProcesses, as_user
from benchmarks.peers.installation import APPS, library_path, pinned
from benchmarks.peers.systems import RunningSystem, System, calls_by_path
from node.process.bootstrap import free_port

USER: Final = "nobody"
"""PostgreSQL refuses to run as root."""


@asynccontextmanager
async def _with_sqlite(installed: Path, data: Path) -> AsyncIterator[RunningSystem]:
    with ChildProcesses(data) as children:
        port, pid = await _application(children, installed, f"sqlite:///{data}/dbos.sqlite")
        yield RunningSystem("127.0.0.1", port, {"application": [pid]})
        children.check()


@asynccontextmanager
async def _with_postgres(installed: Path, data: Path) -> AsyncIterator[RunningSystem]:
    programs = _postgres_programs(installed)
    cluster = data / "postgres"
    cluster.mkdir()
    if os.geteuid() == 0:
        shutil.chown(cluster, USER)
        data.chmod(0o755)
    environment = library_path(installed)
    subprocess.run(
        [
            "setpriv",
            *as_user(USER),
            programs / "initdb",
            "-D",
            cluster,
            "-U",
            "dbos",
            "-A",
            "trust",
            "-E",
            "UTF8",
        ],
        env={**os.environ, **environment},
        cwd=cluster,
        check=True,
        stdout=subprocess.DEVNULL,
    )
    database_port = free_port("127.0.0.1")
    with ChildProcesses(data) as children:
        postgres = children.start(
            "postgres-server",
            *(programs / "postgres", "-D", cluster, "-p", str(database_port)),
            *("-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories="),
            environment=environment,
            cwd=cluster,
            user=USER,
        )
        await children.listening(database_port)
        url = f"postgresql://dbos@127.0.0.1:{database_port}/dbos"
        port, pid = await _application(children, installed, url)
        yield RunningSystem("127.0.0.1", port, {"postgres": [postgres], "application": [pid]})
        children.check()


async def _application(children: ChildProcesses, installed: Path, database_url: str) -> tuple[int, int]:
    """Start the application and return its port and pid."""
    port = free_port("127.0.0.1")
    pid = children.start(
        "application",
        *(installed / "venv/bin/python", APPS / "dbos_app.py", str(port)),
        environment={"DATABASE_URL": database_url},
    )
    await children.listening(port)
    return port, pid


def _postgres_programs(installed: Path) -> Path:
    places = [Path("/usr/lib/postgresql"), installed / "system/usr/lib/postgresql"]
    found = [server.parent for place in places for server in sorted(place.glob("*/bin/postgres"))]
    return found[-1]


SYSTEMS = [
    System(
        name="dbos",
        title="DBOS + PostgreSQL",
        version=pinned("dbos"),
        durability="fsync before each commit",
        processes="PostgreSQL, 1 web application that runs the steps",
        calls=calls_by_path({workload: f"/{workload}" for workload in ("w1", "w2", "w2p", "w3", "w4")}),
        start=_with_postgres,
    ),
    System(
        name="dbos-sent",
        title="DBOS + PostgreSQL, steps sent by queue",
        version=pinned("dbos"),
        durability="fsync before each commit",
        processes="as above",
        calls=calls_by_path({"w3": "/w3-sent"}),
        start=_with_postgres,
    ),
    System(
        name="dbos-sqlite",
        title="DBOS + SQLite",
        version=pinned("dbos"),
        durability="fsync before each commit",
        processes="1 web application that runs the steps",
        calls=calls_by_path({workload: f"/{workload}" for workload in ("w1", "w2", "w2p", "w3", "w4")}),
        start=_with_sqlite,
    ),
]
