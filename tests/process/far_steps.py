"""The step of tests/process/test_far_network.py."""

from __future__ import annotations

import asyncio
from typing import Any

from thaiyyal import step_type


@step_type("writes_for", effect="write")
async def writes_for(_: Any = None, *, seconds: float) -> None:
    await asyncio.sleep(seconds)
