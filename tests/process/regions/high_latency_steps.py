"""A slow write step for `test_high_latency.py`."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from thaiyyal import step_type


@step_type("writes_for", effect="write")
async def writes_for(_: Any = None, *, seconds: float, started_file: str) -> None:
    await asyncio.to_thread(Path(started_file).touch)
    await asyncio.sleep(seconds)
