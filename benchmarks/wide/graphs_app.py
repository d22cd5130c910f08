"""The steps and the function that `graphs.py` deploys."""

from typing import Any

from thaiyyal import WorkflowContext, step_type, workflow


@step_type("graphs.rows", effect="read")
def make_rows(*, count: int) -> list[dict[str, Any]]:
    """Return rows of about 100 bytes of JSON each."""
    return [
        {"id": n, "customer": f"customer-{n}", "total": n / 4, "is_paid": n % 2 == 0, "note": "x" * 20}
        for n in range(count)
    ]


@step_type("graphs.text", effect="read")
def make_text(*, count: int) -> str:
    return "".join(f"line {n:<94}\n" for n in range(count))


@step_type("graphs.rotate", effect="write")
def rotate(value: Any) -> Any:
    return value[1:] + value[:1]


@step_type("graphs.add_one", effect="pure")
def add_one(number: float) -> float:
    return number + 1


@step_type("graphs.length", effect="write")
async def length(*, value: Any) -> int:
    return len(value)


@workflow("large-arguments")
async def large_arguments(ctx: WorkflowContext, count: int) -> int:
    rows = await ctx.call(make_rows, count=count)
    return sum([await ctx.call(length, value=[n, *rows]) for n in range(20)])
