"""A step whose behaviour a test chooses through the inputs of each execution."""

from __future__ import annotations

import asyncio

from thaiyyal import StepContext, StepFailed, step_type


@step_type("quote_as_told", effect="read")
async def quote_as_told(*, mood: str, ctx: StepContext) -> str:
    if mood == "broken" or (mood == "hiccup" and ctx.attempt == 1):
        raise StepFailed("that is no JSON", code="bad_json")
    if mood == "hangs" and ctx.attempt == 1:
        await asyncio.sleep(60)
    if mood == "slow":
        await asyncio.sleep(1.2 if ctx.attempt == 1 else 0.8)
    return mood
