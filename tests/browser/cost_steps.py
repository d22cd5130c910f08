"""Steps that report metered usage."""

from __future__ import annotations

from thaiyyal import StepContext, step_type


@step_type("buy", effect="read")
async def buy(*, bought: dict[str, float], ctx: StepContext) -> None:
    """Meters what it is told to."""
    for name, amount in bought.items():
        ctx.meter(name, amount)
