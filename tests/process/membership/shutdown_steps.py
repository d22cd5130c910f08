"""Step types that record which node started them, and then run for a given time or until a file exists."""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import suppress
from typing import Any

from tests.support.step_ancestry import node_pid
from thaiyyal import StepContext, step_type


def _note(log: str) -> None:
    with open(log, "a") as file:
        file.write(f"{node_pid()}\n")


def _computes(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    _note(log)
    end = time.monotonic() + seconds
    while time.monotonic() < end and not os.path.exists(until):
        time.sleep(0.01)
    return node_pid()


async def _awaits(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    _note(log)
    end = time.monotonic() + seconds
    while time.monotonic() < end and not os.path.exists(until):
        await asyncio.sleep(0.01)
    return node_pid()


@step_type("pure_computes", effect="pure")
def pure_computes(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return _computes(log=log, seconds=seconds, until=until)


@step_type("write_computes", effect="write")
def write_computes(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return _computes(log=log, seconds=seconds, until=until)


@step_type("read_awaits", effect="read")
async def read_awaits(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return await _awaits(log=log, seconds=seconds, until=until)


@step_type("pure_ignores_cancellation", effect="pure")
async def pure_ignores_cancellation(_: Any = None, *, log: str) -> None:
    _note(log)
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(60)


@step_type("write_awaits", effect="write")
async def write_awaits(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return await _awaits(log=log, seconds=seconds, until=until)


@step_type("write_until_cancelled")
def write_until_cancelled(_: Any = None, *, log: str, until: str, ctx: StepContext) -> str:
    """Logs its start, logs again when it sees `ctx.cancelled`, and returns once the file `until` exists."""
    _note(log)
    while not ctx.cancelled:
        time.sleep(0.01)
    _computes(log=log, until=until)
    return "finished"


@step_type("async_write_until_cancelled")
async def async_write_until_cancelled(_: Any = None, *, log: str, until: str, ctx: StepContext) -> str:
    _note(log)
    while not ctx.cancelled:
        await asyncio.sleep(0.01)
    await _awaits(log=log, until=until)
    return "finished"


@step_type("pure_until_cancelled", effect="pure")
def pure_until_cancelled(_: Any = None, *, log: str, ctx: StepContext) -> str:
    _note(log)
    while not ctx.cancelled:
        time.sleep(0.01)
    return "incomplete"
