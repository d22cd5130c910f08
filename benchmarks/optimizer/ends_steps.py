"""The step that the ETA benchmark deploys."""

from __future__ import annotations

import asyncio
import random

from thaiyyal import StepFailed, step_type


@step_type("service", effect="read")
async def service(*, median_s: float, slow: float, spread: float = 0.5, fails: float = 0.0) -> float:
    """A call whose time is log-normal, and `slow` times as long under load. It gives a number between 0 and 1."""
    await asyncio.sleep(slow * median_s * random.lognormvariate(0, spread))
    if random.random() < fails:
        raise StepFailed("the service is busy", code="busy")
    return random.random()
