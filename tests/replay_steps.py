"""Python steps for the tests of `replay`. They are declared pure, but some have side effects."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import http.client
import multiprocessing
import os
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from thaiyyal import StepContext, step_type


def _connect(port: int) -> None:
    socket.create_connection(("127.0.0.1", port)).close()


def _swallow(port: int) -> None:
    with contextlib.suppress(BaseException):
        _connect(port)


def _insist(port: int) -> None:
    while True:
        _swallow(port)


def _in_a_thread(port: int) -> None:
    thread = threading.Thread(target=_swallow, args=(port,))
    thread.start()
    thread.join()


def _natively(family: int, address: bytes) -> int:
    with socket.socket(family) as own:
        return int(ctypes.CDLL(None).connect(own.fileno(), address, len(address)))


def _interrupt(_: Any) -> None:
    raise KeyboardInterrupt


_DEEDS: dict[str, Callable[[Any], Any]] = {
    "nothing": lambda _: None,
    "connect": _connect,
    "swallow": _swallow,
    "insist": _insist,
    "thread": _in_a_thread,
    "http": lambda port: http.client.HTTPConnection("localhost", port).request("GET", "/"),
    "by name": lambda port: socket.socket().connect_ex(("localhost", port)),
    "datagram": lambda port: socket.socket(type=socket.SOCK_DGRAM).sendto(b".", ("127.0.0.1", port)),
    "unix": lambda path: socket.socket(socket.AF_UNIX).connect(path),
    "program": lambda _: subprocess.run(["true", "a secret"]),
    "fork": lambda _: os.fork(),
    "spawn": lambda _: multiprocessing.get_context("spawn").Process(target=int).start(),
    "native": lambda port: _natively(
        socket.AF_INET, struct.pack("=H", socket.AF_INET) + struct.pack("!H4B8x", port, 127, 0, 0, 1)
    ),
    "native unix": lambda path: _natively(
        socket.AF_UNIX, struct.pack("=H108s", socket.AF_UNIX, path.encode())
    ),
    "surroundings": lambda _: " ".join(os.environ.keys() & {"PATH", "THAIYYAL_API_TOKEN"}),
    "print": lambda _: print("noise\x1b[2J" * 20_000),
    "hang": lambda _: time.sleep(600),
    "exit": lambda _: os._exit(3),
    "sys.exit": lambda _: sys.exit(3),
    "interrupt": _interrupt,
    "crash": lambda _: ctypes.string_at(0),
    "memory": lambda _: len(bytearray(3 << 30)),
}


@step_type("deed", effect="pure")
def deed(*, does: str, to: Any = None, ctx: StepContext) -> Any:
    if does == "hang":
        ctx.log("hanging", pid=os.getpid())
    return _DEEDS[does](to)


@step_type("awaited_deed", effect="pure")
async def awaited_deed(*, does: str, to: Any = None) -> None:
    if does != "nothing":
        await asyncio.open_connection("127.0.0.1", to)
