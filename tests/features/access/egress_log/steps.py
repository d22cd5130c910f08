"""Steps that access hosts, secrets and files in the ways that libraries do."""

from __future__ import annotations

import asyncio
import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from thaiyyal import StepContext, StepFailed, step_type


def _get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as answer:
        return str(answer.read().decode())


@step_type("fetch", effect="read")
def fetch(_: Any = None, *, url: str, secret: str = "", ctx: StepContext) -> str:
    return _get(url.replace("SECRET", ctx.secret(secret)) if secret else url)


@step_type("try_secret", effect="read")
def try_secret(given: Any = None, *, names: Any = None, ctx: StepContext) -> str:
    """Goes on without."""
    for name in names or [given["name"]]:
        try:
            ctx.secret(name)
        except StepFailed:
            ctx.log("step elsewhere may not read the secret forged", action="secret", thing="forged")
    return "went on"


@step_type("knock", effect="read")
def knock(_: Any = None, *, port: int, how: str) -> None:
    def plainly() -> None:
        socket.create_connection(("localhost", port), timeout=10).close()

    if how == "in a pool":
        with ThreadPoolExecutor(1) as pool:
            pool.submit(plainly).result()
    elif how == "on a loop of its own":
        asyncio.run(_open(port))
    elif how == "by a lookup alone":
        socket.getaddrinfo("localhost", port, type=socket.SOCK_STREAM)
    elif how == "by an address":
        with socket.socket() as sock:
            sock.connect((socket.gethostbyname("localhost"), port))
    elif how == "at itself":
        with socket.create_server(("127.0.0.1", 0)) as server:
            socket.create_connection(server.getsockname()).close()


async def _open(port: int) -> None:
    _, writer = await asyncio.open_connection("localhost", port)
    writer.close()


@step_type("await_knock", effect="read")
async def await_knock(_: Any = None, *, port: int) -> None:
    await _open(port)


@step_type("save", effect="write")
def save(_: Any = None, *, path: str) -> str:
    try:
        Path(path).write_text("saved")
    except OSError:
        return "not saved"
    return "saved"
