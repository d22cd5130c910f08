"""Steps that report when and where they start."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import Any

from thaiyyal import StepContext, step_type


@step_type("starts_at", effect="write")
async def starts_at(_: Any = None) -> float:
    return time.time()


@step_type("notes_its_start", effect="read")
async def notes_its_start(_: Any = None, *, file: str, seconds: float, ctx: StepContext) -> None:
    """One line per start in a file that all nodes of this machine share: execution, runner, time."""
    line = f"{ctx.execution_id} {os.getpid()} {time.time()}\n"
    descriptor = os.open(Path(file), os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    try:
        os.write(descriptor, line.encode())
    finally:
        os.close(descriptor)
    await asyncio.sleep(seconds)
