"""Celery with Redis as broker and result store."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

from benchmarks.harness.load_client import post
from benchmarks.peers.child_processes import ChildProcesses
from benchmarks.peers.installation import APPS, library_path, pinned
from benchmarks.peers.systems import RunningSystem, System, calls_by_path
from node.process.bootstrap import free_port


def _start(fsync: str) -> Callable[[Path, Path], AbstractAsyncContextManager[RunningSystem]]:
    @asynccontextmanager
    async def start(installed: Path, data: Path) -> AsyncIterator[RunningSystem]:
        redis_port, port = free_port("127.0.0.1"), free_port("127.0.0.1")
        environment = {"REDIS_URL": f"redis://127.0.0.1:{redis_port}/0", "PYTHONPATH": str(APPS)}
        with ChildProcesses(data) as children:
            redis = children.start(
                "redis",
                shutil.which("redis-server") or installed / "system/usr/bin/redis-server",
                *("--port", str(redis_port), "--bind", "127.0.0.1", "--dir", data),
                *("--appendonly", "yes", "--appendfsync", fsync),
                environment=library_path(installed),
            )
            await children.listening(redis_port)
            worker = children.start(
                "worker",
                installed / "venv/bin/celery",
                *("-A", "celery_app", "worker", "--concurrency", "2", "--loglevel", "WARNING"),
                environment=environment,
            )
            application = children.start(
                "application",
                *(installed / "venv/bin/python", APPS / "celery_app.py", str(port)),
                environment=environment,
            )
            await children.listening(port)
            await children.answering(port, post("/w1", b"1"))
            yield RunningSystem(
                "127.0.0.1", port, {"redis": [redis], "workers": [worker], "application": [application]}
            )
            children.check()

    return start


def _system(name: str, fsync: str, durability: str) -> System:
    return System(
        name=name,
        title=f"Celery + Redis, appendfsync {fsync}",
        version=pinned("celery"),
        durability=f"{durability}; acks_late",
        processes="Redis, 1 worker with 2 processes, 1 web application",
        calls=calls_by_path({workload: f"/{workload}" for workload in ("w1", "w2", "w2p", "w3", "w4")}),
        start=_start(fsync),
    )


SYSTEMS = [
    _system("celery", "everysec", "fsync once a second: the last second can be lost"),
    _system("celery-always", "always", "fsync before each answer of Redis"),
]
