"""Manages the pool of processes that run scripts.

V8 never runs in the package host, because it cannot always be interrupted, and it aborts its process when an allocation
fails. A process runs one script at a time, and is reused only after a complete response.
"""

from __future__ import annotations

import asyncio
import atexit
import json
import re
import resource
import socket
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final
from weakref import WeakKeyDictionary

from thaiyyal import StepFailed
from thaiyyal_javascript.engine import HEAD, memory_bytes_max

engines_max: Final = 4  # Further scripts wait. An idle process uses about 70 MB.
start_timeout_s: Final = 60.0

_ADDRESSES_BYTES_MIN: Final = 1 << 36  # With less address space, V8 aborts at startup.

_idle: list[_Engine] = []
_turns: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore] = WeakKeyDictionary()


async def answer_to(question: dict[str, Any], time_limit_s: float) -> dict[str, Any]:
    """Send a request to an `engine.py` process, and return its response.

    Raises StepFailed. The process is killed after such a failure, and after a cancellation.
    """
    async with _turns.setdefault(asyncio.get_running_loop(), asyncio.Semaphore(engines_max)):
        engine = await _ready()
        try:
            async with asyncio.timeout(time_limit_s):
                await engine.send(question | {"time_limit_s": time_limit_s})
                answer = await engine.receive()
        except BaseException as error:
            engine.kill()
            if isinstance(error, TimeoutError):
                raise _overran(f"{time_limit_s:g} s: look for an endless loop, or raise time_limit") from None
            if isinstance(error, ConnectionError):
                raise _overran(f"{memory_bytes_max >> 20} MiB: pass it less data at a time") from None
            raise
        if answer["is_spent"]:
            engine.kill()
        else:
            _idle.append(engine)
        return answer


@atexit.register
def end_idle() -> None:
    while _idle:
        _idle.pop().kill()


class _Engine:
    def __init__(self) -> None:
        library = find_spec("py_mini_racer")
        assert library is not None
        assert library.origin is not None
        program, libraries = Path(__file__).with_name("engine.py"), Path(library.origin).parent.parent
        # A host that runs as another user accesses its package through a file descriptor, which the child also needs.
        held = map(int, re.findall(r"^/proc/self/fd/(\d+)/", str(program)))
        self._line, theirs = socket.socketpair()
        self._line.setblocking(False)
        with theirs:
            self.process = subprocess.Popen(  # noqa: S603 - a program of ours
                [sys.executable, "-I", "-S", "-B", str(program), str(libraries)],
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=tuple(held),
                env={"TZ": "UTC", "MALLOC_ARENA_MAX": "2"},
            )

    async def send(self, message: dict[str, Any]) -> None:
        body = json.dumps(message).encode()
        await asyncio.get_running_loop().sock_sendall(self._line, HEAD.pack(len(body)) + body)

    async def receive(self) -> dict[str, Any]:
        """Return the next message. Raises ConnectionError if the process has exited."""
        (size,) = HEAD.unpack(await self._read(HEAD.size))
        return dict(json.loads(await self._read(size)))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self._line.close()

    async def _read(self, size: int) -> bytearray:
        received = bytearray()
        while len(received) < size:
            part = await asyncio.get_running_loop().sock_recv(self._line, min(size - len(received), 1 << 20))
            if not part:
                raise ConnectionError
            received += part
        return received


async def _ready() -> _Engine:
    while _idle:
        engine = _idle.pop()
        if engine.process.poll() is None:
            return engine
        engine.kill()
    if (addresses := resource.getrlimit(resource.RLIMIT_AS)[0]) < _ADDRESSES_BYTES_MIN:
        raise StepFailed(
            f"JavaScript cannot start: this host is limited to {addresses >> 20} MiB of address space; V8 needs more. "
            "Run it on a node that supports `reserves_addresses`, and has no `ulimit -v`",
            code="unavailable",
            retryable=False,
        )
    engine = _Engine()
    try:
        async with asyncio.timeout(start_timeout_s):
            await engine.receive()
    except BaseException as error:
        engine.kill()
        if isinstance(error, TimeoutError | ConnectionError):
            text = "the JavaScript process did not start: check that the machine has free memory"
            raise StepFailed(text, code="unavailable") from None
        raise
    return engine


def _overran(limit: str) -> StepFailed:
    return StepFailed(
        f"the script was ended: it took more than {limit}", code="script_overran", retryable=False
    )
