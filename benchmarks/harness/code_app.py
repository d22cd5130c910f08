"""W2 and W3 as workflow functions with three kinds of steps, a long chain of calls, and a counter with handlers.

`code_workloads.py` deploys this file as part of a project.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from thaiyyal import StepContext, WorkflowContext, step_type, workflow


@step_type("code.add_one", effect="write")
async def add_one(number: int) -> int:
    return number + 1


@step_type("code.add_one_sync", effect="write")
def add_one_sync(number: int) -> int:
    return number + 1


@step_type("code.add_one_with_secret", effect="write")
async def add_one_with_secret(number: int, *, ctx: StepContext) -> int:
    return number + bool(await ctx.asecret("BENCH_TOKEN"))


async def _chain(ctx: WorkflowContext, step: Callable[..., Any]) -> int:
    number = 1
    for _ in range(10):
        number = await ctx.call(step, number=number)
    return number


async def _fan_out(ctx: WorkflowContext, step: Callable[..., Any]) -> list[int]:
    return await asyncio.gather(*(ctx.call(step, number=1) for _ in range(100)))


@workflow("w2-code")
async def chain(ctx: WorkflowContext) -> int:
    return await _chain(ctx, add_one)


@workflow("w3-code")
async def fan_out(ctx: WorkflowContext) -> list[int]:
    return await _fan_out(ctx, add_one)


@workflow("w2-code-sync")
async def chain_sync(ctx: WorkflowContext) -> int:
    return await _chain(ctx, add_one_sync)


@workflow("w3-code-sync")
async def fan_out_sync(ctx: WorkflowContext) -> list[int]:
    return await _fan_out(ctx, add_one_sync)


@workflow("w2-code-secret")
async def chain_with_secret(ctx: WorkflowContext) -> int:
    return await _chain(ctx, add_one_with_secret)


@workflow("w3-code-secret")
async def fan_out_with_secret(ctx: WorkflowContext) -> list[int]:
    return await _fan_out(ctx, add_one_with_secret)


@workflow("long-chain")
async def long_chain(ctx: WorkflowContext, marks: list[int]) -> list[float]:
    """Return the time at which each of these numbers of calls had ended."""
    times = []
    for number in range(marks[-1]):
        if await ctx.call(add_one, number=number) in marks:
            times.append(ctx.now().timestamp())
    return times


@workflow("counter")
async def counter(ctx: WorkflowContext) -> None:
    """Hold a number that updates change and a query reads."""
    count = 0

    @ctx.query
    def total() -> int:
        return count

    @ctx.update
    def add(amount: int) -> int:
        nonlocal count
        count += amount
        return count

    @ctx.update
    async def add_with_call() -> int:
        nonlocal count
        count = await ctx.call(add_one, number=count)
        return count

    await ctx.signal("end")
