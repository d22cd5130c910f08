"""Measures the overhead of analytics on a node, and the speed of its queries.

    python -m benchmarks.features.analytics [throughput] [size] [month]

- throughput: peak W1 rate compared with the last release without analytics, and the ingester's CPU time
- size: the table files compared with history.db, for executions of one task and of ten
- month: the time breakdown of five million executions over 30 days (analytics_month.py)

Both nodes run at once and take turns under load. The ingester is suspended during the other node's turn, so its work
affects only its own node. Rates cover all bursts together, because the ingester is active in only a few.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import signal
import sqlite3
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any, Final

import aiohttp
import uvloop

from benchmarks.cost import Variant, cpu_us
from benchmarks.features import analytics_month
from benchmarks.harness.engine_run import register
from benchmarks.harness.node_source import ROOT, release_checkout
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import children_of, machine, print_table
from benchmarks.harness.workloads import Workload, effectful_chain, one_task
from thaiyyal._transport.credentials import find_local_access

Rows = list[tuple[str, str]]

BASELINE_RELEASE: Final = "0eea5a2"
BURST: Final = 4000


def ingester_pid(node: Node) -> int | None:
    found = [
        pid for pid in children_of(node.pids[0]) if b"\0keeper\0" in Path(f"/proc/{pid}/cmdline").read_bytes()
    ]
    return found[0] if found else None


@contextlib.contextmanager
def suspended(pid: int | None) -> Iterator[None]:
    if pid is not None:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        if pid is not None:
            os.kill(pid, signal.SIGCONT)


async def call_api(node: Node, path: str, body: object = None) -> Any:
    access = find_local_access(f"http://{node.host}:{node.port}")
    headers = {"Authorization": f"Bearer {access.token}"} if access else {}
    url = f"http://{node.host}:{node.port}{path}"
    async with aiohttp.request(
        "GET" if body is None else "POST", url, json=body, headers=headers
    ) as response:
        return await response.json()


async def ingest_backlog(node: Node) -> int:
    [voter] = (await call_api(node, "/v1/analytics/status"))["voters"]
    return int(voter["untaken"])


async def wait_ingested(node: Node) -> None:
    await call_api(node, "/v1/analytics/sql", {"sql": "SELECT 1"})
    while await ingest_backlog(node):
        await asyncio.sleep(0.5)


@contextlib.asynccontextmanager
async def warmed_up_node(
    tree: Path, workload: Workload, folder: Path | None = None, *, warm_up: int = 1000
) -> AsyncIterator[Node]:
    async with running_nodes(nodes=1, data_parent=folder, slots="1", tree=tree, uses_load=True) as node:
        await register(node, workload)
        await Variant(tree).burst(node, workload, warm_up)
        yield node


async def timed(node: Node, workload: Workload) -> float:
    began = time.monotonic()
    await Variant(ROOT).burst(node, workload, BURST)
    return time.monotonic() - began


async def pair(before: Path, rounds: int, *, is_first: bool) -> tuple[float, float, float, float, int]:
    """Return (our rate, baseline rate, ingester µs per execution, node µs per execution, final backlog)."""
    workload = one_task(2)
    async with contextlib.AsyncExitStack() as stack:
        nodes = {
            tree: await stack.enter_async_context(warmed_up_node(tree, workload))
            for tree in (ROOT, before)[:: 1 if is_first else -1]
        }
        here, there = nodes[ROOT], nodes[before]
        await wait_ingested(here)
        ingester = ingester_pid(here)
        assert ingester is not None
        used = cpu_us(ingester), cpu_us(here.pids[0])
        here_s = there_s = 0.0
        for _ in range(rounds):
            here_s += await timed(here, workload)
            with suspended(ingester):
                there_s += await timed(there, workload)
        left = await ingest_backlog(here)
        node_us = cpu_us(here.pids[0]) - used[1]
        await wait_ingested(here)
        count = rounds * BURST
        return count / here_s, count / there_s, (cpu_us(ingester) - used[0]) / count, node_us / count, left


async def throughput(chosen: argparse.Namespace) -> Rows:
    with release_checkout(BASELINE_RELEASE) as before:
        pairs = [await pair(before, chosen.rounds, is_first=at % 2 == 0) for at in range(chosen.pairs)]
    ratios = [here / there for here, there, *_ in pairs]
    here, there, ingester_us, node_us, left = map(statistics.mean, zip(*pairs, strict=True))
    return [
        (f"W1, {BASELINE_RELEASE}", f"{there:.0f} a second"),
        (
            "W1 with analytics",
            f"{statistics.mean(ratios):.3f} of that; pairs: {', '.join(f'{r:.3f}' for r in ratios)}",
        ),
        ("the ingester", f"{ingester_us:.1f} µs an execution, beside the node's {node_us:.1f}"),
        ("not taken over at the end", f"{left:.0f} of {chosen.rounds * BURST}: {left / here:.1f} s of load"),
    ]


async def size(chosen: argparse.Namespace) -> Rows:
    rows = []
    for workload, count in ((one_task(2), 60_000), (effectful_chain(2), 10_000)):
        with tempfile.TemporaryDirectory() as folder:
            async with warmed_up_node(ROOT, workload, Path(folder)) as node:
                await Variant(ROOT).burst(node, workload, count - 1000)
                await wait_ingested(node)
                [voter] = (await call_api(node, "/v1/analytics/status"))["voters"]
                steps = (await call_api(node, "/v1/analytics/sql", {"sql": "SELECT count(*) FROM steps"}))[
                    "rows"
                ][0][0]
                history = _bytes_of(next(Path(folder).glob("*/*/history.db")))
        assert voter["executions"] == count, voter
        each = f"{voter['bytes'] / count:.0f} bytes an execution of {steps // count} steps"
        rows.append(
            (
                f"size, {workload.name}",
                f"{each}, in history.db {history / count:.0f}: {voter['bytes'] / history:.3f}",
            )
        )
    return rows


def _bytes_of(history: Path) -> int:
    """Return the size of executions, their tags, and their indexes, excluding the audit log."""
    with (
        contextlib.closing(sqlite3.connect(history)) as source,
        contextlib.closing(sqlite3.connect(":memory:")) as copy,
    ):
        source.backup(copy)
        others = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT IN ('executions', 'tags')"
        for (name,) in copy.execute(others).fetchall():
            copy.execute(f"DROP TABLE {name}")
        copy.execute("VACUUM")
        return int(
            copy.execute("PRAGMA page_count").fetchone()[0] * copy.execute("PRAGMA page_size").fetchone()[0]
        )


async def month(chosen: argparse.Namespace) -> Rows:
    with tempfile.TemporaryDirectory() as folder:
        analytics_month.month(Path(folder), chosen.executions)
        runs = [await analytics_month.measure(Path(folder)) for _ in range(3)]
    took = ", ".join(f"{run['s']:.2f}" for run in runs)
    used = f"{max(run['cpu_s'] for run in runs):.2f} s of one core, {max(run['memory_peak_mb'] for run in runs)} MB"
    return [(f"time, of {chosen.executions:,} executions", f"{took} s; at most {used}")]


PARTS: Final = {"throughput": throughput, "size": size, "month": month}


async def main(chosen: argparse.Namespace) -> None:
    rows = [row for name in chosen.parts or PARTS for row in await PARTS[name](chosen)]
    print_table("analytics", [*rows, ("machine", machine())])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", choices=[[], *PARTS], metavar="PART")
    parser.add_argument(
        "--pairs", type=int, default=4, help="of nodes: equal processes differ by some percent, too"
    )
    parser.add_argument("--rounds", type=int, default=15, help=f"bursts of {BURST} for each node")
    parser.add_argument("--executions", type=int, default=5_000_000, help="of the month")
    uvloop.run(main(parser.parse_args()))
