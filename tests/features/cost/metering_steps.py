"""Step types that call `ctx.meter`. Tests use this file with `--load` and as the source of a package."""

import asyncio

from thaiyyal import StepFailed, step_type


@step_type("t.buy", effect="pure")
def buy(*, bought: dict, times: int = 1, fails: bool = False, ctx):
    for _ in range(times):
        for name, amount in bought.items():
            ctx.meter(name, amount)
    if fails:
        raise StepFailed("after it has paid")


@step_type("t.buy_and_wait", effect="read")
async def buy_and_wait(*, times: int = 1, seconds: float = 0.0, ctx):
    for _ in range(times):
        ctx.meter("llm_tokens", 2)
    await asyncio.sleep(seconds)
