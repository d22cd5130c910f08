"""Starts DBOS and Temporal with the programs. `tests/runner/install.sh dbos temporal` installs both in build/tools."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import json
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.packages.servers.daemons import TOOLS, daemon, free_ports

PROGRAMS: Final = Path(__file__).with_name("programs")


class Peer:
    """An engine in another process, which speaks the protocol of `programs/peer_protocol.py`."""

    def __init__(self, process: asyncio.subprocess.Process, log: Path) -> None:
        self._process, self._log = process, log
        self._numbers = itertools.count()
        self._responses: dict[int, Any] = {}
        self._reading = asyncio.Lock()

    def __getattr__(self, method: str) -> Any:
        return functools.partial(self._request, method)

    async def _request(self, *request: Any) -> Any:
        number = next(self._numbers)
        self._process.stdin.write(json.dumps([number, *request]).encode() + b"\n")
        while number not in self._responses:
            async with self._reading:
                if number not in self._responses:
                    line = await self._process.stdout.readline()
                    assert line, self._log.read_text()
                    self._responses.update([json.loads(line)])
        return self._responses.pop(number)


@contextlib.asynccontextmanager
async def dbos(folder: Path) -> AsyncIterator[Peer]:
    """Run DBOS on SQLite."""
    async with _peer(
        _installed("dbos/bin/python"), "on_dbos.py", str(folder / "dbos.sqlite"), folder
    ) as peer:
        yield peer


@contextlib.asynccontextmanager
async def temporal(folder: Path) -> AsyncIterator[Peer]:
    """Run Temporal's development server and one worker."""
    python, server = (
        _installed("temporalio/bin/python"),
        shutil.which("temporal") or _installed("bin/temporal"),
    )
    [port] = free_ports(1)
    command = [server, "server", "start-dev", "--headless", "--ip", "127.0.0.1", "--port", port]
    with daemon(command, [port], ready=b"Metrics:", env={"HOME": str(folder)}):
        async with _peer(python, "on_temporal.py", f"127.0.0.1:{port}", folder) as peer:
            yield peer


def _installed(program: str) -> Path:
    if not (TOOLS / program).exists():
        pytest.skip(f"no build/tools/{program}: run tests/runner/install.sh dbos temporal")
    return TOOLS / program


@contextlib.asynccontextmanager
async def _peer(python: Path, script: str, argument: str, folder: Path) -> AsyncIterator[Peer]:
    log, pipe = folder / "peer.log", asyncio.subprocess.PIPE
    with log.open("wb") as errors:
        process = await asyncio.create_subprocess_exec(
            python, "-B", PROGRAMS / script, argument, stdin=pipe, stdout=pipe, stderr=errors, cwd=folder
        )
    try:
        yield Peer(process, log)
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        process.stdin.close()
        await process.communicate()
