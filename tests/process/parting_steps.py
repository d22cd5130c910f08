"""Step types that last as long as they are told, or until a file is there, and note where they began."""

from __future__ import annotations

import asyncio
import os
import time
from typing import Any

from thaiyyal import step_type


def _note(log: str) -> None:
    with open(log, "a") as file:
        file.write(f"{os.getppid()}\n")


def _computes(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    _note(log)
    end = time.monotonic() + seconds
    while time.monotonic() < end and not os.path.exists(until):
        time.sleep(0.01)
    return os.getppid()


async def _awaits(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    _note(log)
    end = time.monotonic() + seconds
    while time.monotonic() < end and not os.path.exists(until):
        await asyncio.sleep(0.01)
    return os.getppid()


@step_type("pure_computes", effect="pure")
def pure_computes(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return _computes(log=log, seconds=seconds, until=until)


@step_type("write_computes", effect="write")
def write_computes(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return _computes(log=log, seconds=seconds, until=until)


@step_type("read_awaits", effect="read")
async def read_awaits(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return await _awaits(log=log, seconds=seconds, until=until)


@step_type("write_awaits", effect="write")
async def write_awaits(_: Any = None, *, log: str, seconds: float = 60.0, until: str = "") -> int:
    return await _awaits(log=log, seconds=seconds, until=until)
