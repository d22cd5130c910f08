"""A code workflow for the console's tests and screenshots."""

SHOP = """\
import asyncio
from thaiyyal import step_type, workflow


@step_type("price", effect="read")
async def price(item: str) -> float:
    await asyncio.sleep(len(item) / 10)
    return 120.0 * len(item)


@step_type("charge", effect="write")
async def charge(order: int, amount: float) -> str:
    await asyncio.sleep(0.4)
    return f"receipt-{order}"


@workflow("order")
async def order(ctx, order_id: int, items: list[str]) -> str:
    prices = await asyncio.gather(*(ctx.call(price, item=item) for item in items))
    if sum(prices) > 1000 and not (await ctx.approval(title="Large order")).approved:
        return "rejected"
    receipt = await ctx.call(charge, order=order_id, amount=sum(prices))
    async with asyncio.timeout(3 * 86400):
        await ctx.signal("delivered")
    return receipt
"""
