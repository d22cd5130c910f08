"""The step and the function that `items.py` deploys."""

from typing import Any

from thaiyyal import WorkflowContext, step_type, workflow


@step_type("wide.make_rows", effect="read")
def make_rows(*, count: int) -> dict[str, Any]:
    return {
        "count": 1,
        "rows": [{"id": n, "score": n / 7, "text": f"{n} " + "x" * 1000} for n in range(count)],
    }


@step_type("wide.double", effect="write")
async def double(*, number: int) -> int:
    return 2 * number


@step_type("wide.save", effect="write")
async def save(*, row: dict[str, Any]) -> int:
    return len(row["text"])


@workflow("wide-rows")
async def each_row(ctx: WorkflowContext, rows: list[dict[str, Any]], items: list[int]) -> list[int]:
    return [await ctx.call(save, row=rows[n % len(rows)]) for n in items]


@workflow("wide-calls")
async def calls(ctx: WorkflowContext, rows: list[dict[str, Any]], items: list[int]) -> list[int]:
    return [await ctx.call(double, number=rows[n % 10]["id"]) for n in items]
