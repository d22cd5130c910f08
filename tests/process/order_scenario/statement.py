"""A code workflow that receives the shop's takings after each stage. Its first call has an offloaded argument."""

from thaiyyal import step_type, workflow


@step_type("line", effect="pure")
def line(*, to: str, total: float, letterhead: str = "") -> str:
    return f"{to}: {total:.0f}"


@workflow(subject="inputs.accountant", classes={"accountant": "personal"})
async def statement(ctx, accountant: str) -> list[str]:
    lines = [await ctx.call(line, to=accountant, total=0, letterhead="~" * 100_000)]

    @ctx.query
    def text() -> list[str]:
        return lines

    @ctx.update
    async def add(total: float) -> int:
        await ctx.wait_until(lambda: len(lines) % 2 == 0)  # Signals and updates take turns.
        lines.append(await ctx.call(line, to=accountant, total=total))
        return len(lines)

    while (total := await ctx.signal("total")) is not None:
        lines.append(await ctx.call(line, to=accountant, total=total))
    return lines
