"""Python steps for the rules that change how a workflow is built and where it runs."""

from __future__ import annotations

import asyncio
import time

from thaiyyal import step_type

GRIND_S = 0.05


@step_type("price_of", effect="read")
async def price_of(sku, *, ms=0, kib=0):
    await asyncio.sleep(ms / 1000)
    return {"sku": sku, "price": len(str(sku)), "about": "x" * 1024 * kib}


@step_type("rate_of", effect="read")
async def rate_of(*, of, ms=0):
    await asyncio.sleep(ms / 1000)
    return {"of": of}


@step_type("put_away", effect="write")
async def put_away(value):
    return value


@step_type("grind", effect="read")
def grind(*, mib=0):
    held = b"x" * (mib << 20)
    time.sleep(GRIND_S)
    return len(held)
