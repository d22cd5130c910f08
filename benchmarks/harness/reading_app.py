"""Workflows with long histories and large results. `benchmarks/wide/reading.py` deploys this file as a project."""

import asyncio
from typing import Any

from thaiyyal import WorkflowContext, step_type, workflow


def orders(count: int) -> list[dict[str, Any]]:
    """Return rows of about 100 bytes of JSON each."""
    return [
        {"id": n, "customer": f"customer-{n}", "total": n / 4, "is_paid": n % 2 == 0, "tags": ["web", "eu"]}
        for n in range(count)
    ]


@step_type("reading.double", effect="write")
async def double(number: int) -> int:
    return 2 * number


@step_type("reading.load", effect="read")
def load(count: int) -> list[dict[str, Any]]:
    return orders(count)


@workflow("many-calls")
async def many_calls(ctx: WorkflowContext, calls: int) -> None:
    """Make the calls, ten at a time, and then wait for signals."""
    for first in range(0, calls, 10):
        await asyncio.gather(*(ctx.call(double, number=number) for number in range(first, first + 10)))
    while True:
        await ctx.signal("next")


@workflow("waiting")
async def waiting(ctx: WorkflowContext) -> None:
    await ctx.signal("end")


@workflow("large-result")
async def large_result(ctx: WorkflowContext, count: int) -> list[dict[str, Any]]:
    return await ctx.call(load, count=count)
