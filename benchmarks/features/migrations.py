"""Measures how a migration affects other executions, on three voters that get a start every 20 ms.

    python -m benchmarks.features.migrations      10,000 waiting executions, about three minutes
    python -m benchmarks.features.migrations --executions 2000

The result is the p99 start-to-result latency during the migration, divided by the p99 before and after it in the same
run. The executions migrate back and forth several times, because a single stall of the machine determines the p99 of
one round.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import time
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from benchmarks.harness.report import machine, percentile, print_table, write_json
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.rigs.classified_data import flow, step
from tests.waiting import eventually
from thaiyyal.client import Client, Start

EVERY_S, QUIET_S, SETTLE_S = 0.02, 10.0, 3.0
MOVING_S_MAX: Final = 60.0
"""The time after which a migration is stopped. On a busy machine it yields to other work and may not finish."""
BATCH: Final = 500


def order(tax: str) -> Any:
    """Return a workflow that waits for a signal and then evaluates `tax`, which differs between versions."""
    steps = (
        step("sum", "expression", expression="100"),
        step("paid", "wait_signal", name="paid", timeout="30d"),
        step("tax", "expression", expression=tax),
    )
    return flow(*steps, edges="sum>paid paid.received>tax")


def prepare(cluster: Cluster, count: int) -> None:
    """Start `count` executions that wait in version 1, and register version 2."""

    def all_wait() -> bool:
        engine = cluster.leader().request("GET", "/v1/status")["engine"]
        return not engine["tasks_queued"] and not engine["tasks_running"]

    with cluster.client() as client:
        client.register_workflow(flow(step("one", "expression", expression="1")), workflow_id="other")
        client.register_workflow(order("16"), workflow_id="order")
        for first in range(0, count, BATCH):
            client.batch([Start(workflow_id="order")] * min(BATCH, count - first))
            eventually(all_wait, timeout_s=120, what="all wait")
        client.register_workflow(order("19"), workflow_id="order")


async def measure(address: str, count: int, rounds: int) -> dict[str, dict[str, float]]:
    """Latencies in milliseconds."""
    without: list[float] = []
    beside: list[list[float]] = [[] for _ in range(rounds)]
    moved, took_s = 0, 0.0
    into: list[float] = []

    async def one(took: list[float]) -> None:
        begun = time.monotonic()
        await client.run(workflow_id="other")
        took.append((time.monotonic() - begun) * 1000)

    async def ask() -> None:
        while True:
            asked.create_task(one(into))
            await asyncio.sleep(EVERY_S)

    async with Client([address]) as client, asyncio.TaskGroup() as asked:
        asking = asked.create_task(ask())
        await asyncio.sleep(SETTLE_S)
        into = without
        await asyncio.sleep(QUIET_S)
        for number, latencies in enumerate(beside):
            into, begun = latencies, time.monotonic()
            migration = await client.migrations.start("order", from_version=1 + number % 2, to=2 - number % 2)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(MOVING_S_MAX):
                    await client.migrations.wait("order", migration.id)
            migration = await client.migrations.stop("order", migration.id)
            assert not migration.refused, migration.refusals
            into, moved, took_s = [], moved + migration.moved, took_s + time.monotonic() - begun
            await asyncio.sleep(SETTLE_S)
            into = without
            await asyncio.sleep(QUIET_S)
        asking.cancel()
    rows = {"a round": {"moved": moved / rounds, "of": count, "took_s": took_s / rounds}}
    for name, share in (("p50", 0.5), ("p99", 0.99)):
        before, during = percentile(sorted(without), share), percentile(sorted(chain(*beside)), share)
        ratios = [percentile(sorted(each), share) / before for each in beside]
        rows[name] = {"without": before, "with": during, "ratio": during / before}
        rows[name] |= {"best_round": min(ratios), "worst_round": max(ratios)}
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--executions", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    with (
        TemporaryDirectory() as directory,
        running_cluster(Path(directory), workers=0, options=("--slots", "1")) as cluster,
    ):
        prepare(cluster, options.executions)
        rows = asyncio.run(measure(cluster.leader().address, options.executions, options.rounds))
    rounded = {name: {key: round(value, 2) for key, value in row.items()} for name, row in rows.items()}
    print_table("migrations", [*rounded.items(), ("machine", machine())])
    if options.json:
        write_json(options.json, rounded)


if __name__ == "__main__":
    main()
