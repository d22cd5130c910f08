"""The steps of the `isolation` workload that misbehave. Each first reports to the ledger that it has started."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time

from steps.lab_steps import post_to_ledger, post_to_ledger_sync

from thaiyyal import StepContext, step_type

FOREVER_S = 600.0
_leaked: list[bytes] = []


@step_type("lab_sleeps", effect="write")
def lab_sleeps(*, url: str, ctx: StepContext) -> None:
    """Exceed the timeout in a synchronous step."""
    post_to_ledger_sync(url, 0, ctx)
    time.sleep(FOREVER_S)


@step_type("lab_awaits", effect="write")
async def lab_awaits(*, url: str, ctx: StepContext) -> None:
    """Exceed the timeout in an async step."""
    await post_to_ledger(url, 0, ctx)
    await asyncio.sleep(FOREVER_S)


@step_type("lab_blocks", effect="write")
async def lab_blocks(*, url: str, ctx: StepContext) -> None:
    """Block the event loop beyond the timeout."""
    await post_to_ledger(url, 0, ctx)
    time.sleep(FOREVER_S)


@step_type("lab_stubborn", effect="write")
async def lab_stubborn(*, url: str, ctx: StepContext) -> None:
    """Ignore the cancellation that follows the timeout."""
    await post_to_ledger(url, 0, ctx)
    while True:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(FOREVER_S)


@step_type("lab_leaks", effect="write")
def lab_leaks(*, url: str, blocks: int, ctx: StepContext) -> None:
    """Retain blocks of 100 MiB. Their pages are never touched, so they use only the runner's address space."""
    post_to_ledger_sync(url, 0, ctx)
    _leaked.extend(bytes(100 << 20) for _ in range(blocks))


@step_type("lab_crashes", effect="write")
def lab_crashes(*, url: str, ctx: StepContext) -> None:
    """Kill the step's own process."""
    post_to_ledger_sync(url, 0, ctx)
    os.kill(os.getpid(), signal.SIGKILL)
