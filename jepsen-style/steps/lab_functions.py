"""The workflow function of the `handlers` workload."""

from __future__ import annotations

from thaiyyal import Rejected, WorkflowContext, step_type, workflow

CHANGES_PER_EXECUTION = 10


@step_type("lab_echo", effect="read")
async def lab_echo(*, value: int) -> int:
    return value


@workflow("lab-register", policy={"key": "inputs.name"})
async def register(ctx: WorkflowContext, name: str, value: int | None = None) -> None:
    """Hold one value, and restart after every few changes."""
    changes = 0

    @ctx.query
    def read() -> int | None:
        return value

    @ctx.update
    async def write(new: int) -> None:
        nonlocal value, changes
        # Half of the changes wait for a call, which is atomic only because handlers run one at a time.
        value = await ctx.call(lab_echo, value=new) if new % 2 else new
        changes += 1

    @ctx.update
    async def cas(values: tuple[int | None, int]) -> None:
        if value != values[0]:
            raise Rejected("the register has another value")
        await write(values[1])

    await ctx.wait_until(lambda: changes >= CHANGES_PER_EXECUTION)
    ctx.restart(value=value)
