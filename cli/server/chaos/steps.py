"""On the nodes of a self-test: an effect that can be counted, a line in a file for each."""

from __future__ import annotations

import asyncio
import os

from thaiyyal import StepContext, step_type


@step_type("chaos_effect", effect="write")
async def chaos_effect(value: object = None, *, path: str, ctx: StepContext) -> str:
    """Appends its idempotency key: one write, so that lines of several processes never mix. Then it works on for a
    moment, in which its node may be lost."""
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    try:
        os.write(descriptor, f"{ctx.idempotency_key}\n".encode())
    finally:
        os.close(descriptor)
    await asyncio.sleep(0.1)
    return ctx.idempotency_key
