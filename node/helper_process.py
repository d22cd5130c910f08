"""Starts helper processes and exchanges `framing.py` messages with them over stdin and stdout.

A helper gets the node's process id as its argument. Its first message signals that it is ready.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from asyncio.subprocess import PIPE, Process
from typing import Final

from node.errors import TooLarge, Unavailable
from node.framing import HEAD_BYTES
from node.worker.settings import helper_process_environment

START_S_MAX: Final = 60.0
_READY_BYTES_MAX: Final = 1024
_PIECE_BYTES: Final = 256 * 1024  # copied per event loop iteration


async def start_helper(module: str) -> Process:
    """Start `module` as a helper process and wait until it is ready. Raises `Unavailable`."""
    try:  # -P: files in the working directory must not shadow our modules
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", module, str(os.getpid())),
            stdin=PIPE,
            stdout=PIPE,
            env=helper_process_environment(),
            start_new_session=True,
        )
    except OSError as error:
        raise Unavailable(f"no process can be started to compute this: {error}") from None
    try:
        async with asyncio.timeout(START_S_MAX):
            await receive_frame(process, _READY_BYTES_MAX, what="its greeting")
    except BaseException as error:
        await kill_helper(process)
        if isinstance(error, TimeoutError | EOFError):
            raise Unavailable("the process that computes this does not start; see the node's log") from None
        raise
    return process


async def send_frame(process: Process, frame: bytes) -> None:
    """Write a frame to the helper. Raises `EOFError` or `ConnectionError`."""
    assert process.stdin is not None
    for at in range(0, len(frame), _PIECE_BYTES):
        if process.stdin.is_closing():  # uvloop would raise RuntimeError
            raise EOFError
        process.stdin.write(frame[at : at + _PIECE_BYTES])
        await process.stdin.drain()


async def receive_frame(process: Process, bytes_max: int, *, what: str) -> bytes:
    """Read the helper's next encoded message. Raises `EOFError`, or `TooLarge` with `what` in its text."""
    assert process.stdout is not None
    size = int.from_bytes(await process.stdout.readexactly(HEAD_BYTES), "big")
    if size > bytes_max:
        raise TooLarge(f"{what} would have {size} bytes (limit: {bytes_max})")
    return await process.stdout.readexactly(size)


async def kill_helper(process: Process) -> None:
    """Kill the helper and wait for it to exit."""
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.communicate()
