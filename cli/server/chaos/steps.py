"""The step type that self-test nodes load. Each side effect is one line in a file, so effects can be counted."""

from __future__ import annotations

import asyncio
import os

from thaiyyal import StepContext, step_type


@step_type("chaos_effect", effect="write")
async def chaos_effect(value: object = None, *, path: str, ctx: StepContext) -> str:
    """Append the idempotency key to the file, and then wait briefly so that a fault can interrupt the step.

    The line is a single write, so lines from different processes never interleave.
    """
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    try:
        os.write(descriptor, f"{ctx.idempotency_key}\n".encode())
    finally:
        os.close(descriptor)
    await asyncio.sleep(0.1)
    return ctx.idempotency_key
