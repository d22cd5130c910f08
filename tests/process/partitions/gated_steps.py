"""A write that runs until a test lets it end."""

import asyncio
from pathlib import Path

from thaiyyal import step_type


@step_type("gated_write", effect="write")
async def gated_write(previous=None, *, folder, ctx):
    """Record this run, wait for the file `go`, and return a secret's length in a result that becomes a payload."""
    with Path(folder, "runs").open("a") as runs:
        runs.write("run\n")
    ctx.log("before")
    ctx.emit("before")
    while not Path(folder, "go").exists():
        await asyncio.sleep(0.02)
    ctx.log("after")
    ctx.emit("after")
    return str(len(await asyncio.to_thread(ctx.secret, "TOKEN"))) * 100_000
