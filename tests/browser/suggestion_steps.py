"""Steps that hang, or that fail in a way that retries cannot fix."""

from __future__ import annotations

import asyncio
from typing import Any

from thaiyyal import StepFailed, step_type


@step_type("ask_service", effect="read")
async def ask_service(_: Any = None, *, about: int, seconds: float = 0.0, refusal: str = "") -> int:
    """Takes so long, and then fails with that code, if there is one."""
    await asyncio.sleep(seconds)
    if refusal:
        raise StepFailed("the service says no", code=refusal)
    return about
