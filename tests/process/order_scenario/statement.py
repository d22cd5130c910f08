"""A code workflow that receives the shop's takings after each stage. Its first call has an offloaded argument."""

from thaiyyal import step_type, workflow


@step_type("line", effect="pure")
def line(*, to: str, total: float, letterhead: str = "") -> str:
    return f"{to}: {total:.0f}"


@workflow(subject="inputs.accountant", classes={"accountant": "personal"})
async def statement(ctx, accountant: str) -> list[str]:
    lines = [await ctx.call(line, to=accountant, total=0, letterhead="~" * 100_000)]
    while (total := await ctx.signal("total")) is not None:
        lines.append(await ctx.call(line, to=accountant, total=total))
    return lines
