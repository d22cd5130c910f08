"""Measures the time from `ctx.emit` to a reader at a follower of a three-node cluster.

    python -m benchmarks.features.streams [--values 200] [--streams 1]

Each value is the time of its emission, so all nodes must run on this machine. The target is a median of 50 ms.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from typing import Final

import uvloop

from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.report import machine, print_table
from tests.support.code_packages import deploy
from thaiyyal.client import Client, SyncClient

SOURCE: Final = """
    import asyncio, time
    from thaiyyal import step_type, workflow

    @step_type("tokens", effect="read")
    async def tokens(*, values: int, ctx) -> None:
        for _ in range(values):
            await asyncio.sleep(0.02)
            ctx.emit(time.time())

    @workflow
    async def of_step(ctx, values: int):
        await ctx.call(tokens, values=values)

    @step_type("now", effect="read")
    async def now() -> float:
        await asyncio.sleep(0.02)
        return time.time()

    @workflow
    async def of_function(ctx, values: int):
        for _ in range(values):
            ctx.emit(await ctx.call(now))
"""
SOURCES: Final = {"of_step": "a step", "of_function": "a function, from the end of its call"}


async def delays_ms(client: Client, workflow_id: str, values: int) -> list[float]:
    """Run one execution, and return the delay of each of its values."""
    execution = await client.start(workflow_id=workflow_id, inputs={"values": values})
    delays = [(time.time() - event.value) * 1000 async for event in client.stream(execution.id)]
    assert len(delays) == values
    return delays


async def measure(values: int, streams: int) -> list[tuple[str, str]]:
    """Return a report row for each source of values."""
    rows = []
    async with running_nodes(nodes=3, data_parent=None, ask="follower", steps=()) as node:
        address = f"{node.host}:{node.port}"
        with SyncClient(address) as blocking:
            deploy(blocking, SOURCE)  # type: ignore[no-untyped-call]
        async with Client(address) as client:
            for workflow_id, name in SOURCES.items():
                await delays_ms(client, workflow_id, 5)
                runs = await asyncio.gather(*[delays_ms(client, workflow_id, values) for _ in range(streams)])
                cuts = statistics.quantiles([delay for run in runs for delay in run], n=100)
                rows.append((name, f"median {cuts[49]:.1f} ms, p99 {cuts[98]:.1f} ms"))
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--values", type=int, default=200)
    parser.add_argument("--streams", type=int, default=1)
    arguments = parser.parse_args()
    rows = uvloop.run(measure(arguments.values, arguments.streams))
    print_table(f"Emit to reader, {arguments.streams} at a time", [*rows, ("machine", machine())])


if __name__ == "__main__":
    main()
