"""W2 and W3 as workflow functions, and a long chain of calls. `code_workloads.py` deploys this file."""

import asyncio

from thaiyyal import WorkflowContext, step_type, workflow


@step_type("code.add_one", effect="write")
async def add_one(number: int) -> int:
    return number + 1


@workflow("w2-code")
async def chain(ctx: WorkflowContext) -> int:
    number = 1
    for _ in range(10):
        number = await ctx.call(add_one, number=number)
    return number


@workflow("w3-code")
async def fan_out(ctx: WorkflowContext) -> list[int]:
    return await asyncio.gather(*(ctx.call(add_one, number=1) for _ in range(100)))


@workflow("long-chain")
async def long_chain(ctx: WorkflowContext, marks: list[int]) -> list[float]:
    """Return the time at which each of these numbers of calls had ended."""
    times = []
    for number in range(marks[-1]):
        if await ctx.call(add_one, number=number) in marks:
            times.append(ctx.now().timestamp())
    return times
