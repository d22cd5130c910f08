"""Runs a node at 70 % of its capacity for an hour, and checks that memory, latency, and disk use stay flat.

    python -m benchmarks.endurance                        one node, an hour
    python -m benchmarks.endurance --nodes 3 --minutes 10

The peak W1 rate is measured first, as in w1.py. Starts then arrive at random times at 70 % of that rate, without
waiting for responses. Retention of finished executions and audit records is set low, so that deletion starts early and
must keep up with writes. The Raft log grows until there are three snapshots, which takes most of an hour, so it is
checked against a fixed limit.

The output has one line per minute, and then compares the last third of the run with the middle third. `loop_us` is the
CPU time of a fixed loop, which shows the machine's speed in that minute. The exit status is 0 if everything is flat,
and 1 if something grew or failed.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
import tempfile
from pathlib import Path
from statistics import median
from time import thread_time
from typing import Any, Final

import uvloop

from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import Load as ClosedLoad
from benchmarks.harness.load_client import post
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import descendants_of, latency_figures, machine, print_table, process_use
from benchmarks.harness.workloads import one_task, start_body
from benchmarks.overload import Load, Phase

SHARE: Final = 0.7
CAPACITY_S: Final = 15.0
RETAINED: Final = 300_000
"""The number of finished executions and audit records to retain: a few minutes' worth."""
GROWTH_MAX: Final = {"p50_ms": 1.25, "p99_ms": 1.5, "node_mib": 1.1, "runners_mib": 1.1, "stores_mib": 1.1}
"""The allowed ratio of medians, last third to middle third. Latencies vary this much between runs."""

LOG_MIB_MAX: Final = 1280.0
"""The limit per node: 256 MiB of log for each of three snapshots and the next one, plus preallocated space."""

Minute = dict[str, float]


def resident_mib(pids: list[int]) -> float:
    """Return the total resident memory of the processes."""
    return round(sum(process_use(pid).rss_bytes for pid in pids) / 2**20, 1)


def disk_mib(directory: Path) -> tuple[float, float]:
    """Return the disk use of (stores, Raft logs with snapshots). Files can disappear during the scan."""
    blocks = [0, 0]
    for path in directory.rglob("*"):
        try:
            blocks["raft" in path.parts] += path.stat().st_blocks
        except FileNotFoundError:
            continue
    stores, logs = blocks
    return round(stores * 512 / 2**20, 1), round(logs * 512 / 2**20, 1)


async def highest_rate(node: Node) -> float:
    """W1 executions a second with 64 requests in flight."""
    workload = one_task(2)
    await register(node, workload)
    request = post("/v1/executions", start_body(workload, wait_s=WAIT_S))
    for seconds in (3.0, CAPACITY_S):  # the first warms up
        load = ClosedLoad(request, statuses=(200,), must_hold=workload.holds)
        took = await load.run(node.host, node.port, in_flight=64, seconds=seconds)
    return len(load.latencies) / took


async def time_loops(took_us: list[float]) -> None:
    """Time a fixed loop every half second until cancelled."""
    while True:
        await asyncio.sleep(0.5)
        began = thread_time()
        for _ in range(20_000):
            pass
        took_us.append((thread_time() - began) * 1e6)


async def measure(nodes: int, minutes: int, seed: int) -> tuple[dict[str, Any], list[Minute]]:
    """Return a summary of the run and one row per minute."""
    rng, rows = random.Random(seed), list[Minute]()
    limits = [f"--limit={name}={RETAINED}" for name in ("history_keep_max", "audit_keep_max")]
    with tempfile.TemporaryDirectory(prefix="thaiyyal-endurance-") as directory:
        async with running_nodes(
            nodes=nodes, data_parent=Path(directory), slots="1" if nodes > 1 else "auto", options=limits
        ) as node:
            rate = SHARE * await highest_rate(node)
            load = Load(node, post("/v1/executions", start_body(one_task(2), wait_s=WAIT_S)))
            print(f"{rate:.0f} starts a second", flush=True)
            loops_us = list[float]()
            timing = asyncio.create_task(time_loops(loops_us))
            for minute in range(1, minutes + 1):
                phase = await load.run(Phase(str(minute)), rate, 60.0, rng)
                if load.wrong:
                    raise SystemExit(f"minute {minute}: not an answer to expect: {load.wrong[:500]!r}")
                latencies = latency_figures([took for _, took in phase.latencies])
                runners = [child for pid in node.pids for child in descendants_of(pid)]
                stores_mib, log_mib = disk_mib(Path(directory))
                rows.append(
                    {
                        "minute": minute,
                        "done": len(phase.latencies),
                        "refused": phase.refused,
                        **latencies,
                        "node_mib": resident_mib(list(node.pids)),
                        "runners_mib": resident_mib(runners),
                        "stores_mib": stores_mib,
                        "log_mib": log_mib,
                        "loop_us": round(median(loops_us)),
                    }
                )
                loops_us.clear()
                print("  ".join(f"{name} {value:g}" for name, value in rows[-1].items()), flush=True)
            timing.cancel()
            load.close()
    return {"starts_per_s": round(rate, 1), "not_sent": load.not_sent, "machine": machine()}, rows


def growth(rows: list[Minute]) -> dict[str, float]:
    """Medians of the last third, as a multiple of those of the third before it."""
    third = len(rows) // 3
    before, last = rows[third : 2 * third], rows[2 * third :]
    return {
        name: round(median(row[name] for row in last) / median(row[name] for row in before), 3)
        for name in GROWTH_MAX
    }


def main() -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, choices=[1, 3, 5], default=1)
    parser.add_argument("--minutes", type=int, default=60)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    if arguments.minutes < 3:
        parser.error("thirds of it are compared: at least 3 minutes")
    about, rows = uvloop.run(measure(arguments.nodes, arguments.minutes, arguments.seed))
    found = growth(rows)
    refused = sum(row["refused"] for row in rows)
    print_table("last third to the one before", [*found.items(), ("refused", refused), *about.items()])
    grows = [name for name, ratio in found.items() if ratio > GROWTH_MAX[name]]
    if max(row["log_mib"] for row in rows) > LOG_MIB_MAX * arguments.nodes:
        grows.append("log_mib")
    print(f"grows: {', '.join(grows)}" if grows else "flat")
    return 1 if grows or refused or about["not_sent"] else 0


if __name__ == "__main__":
    sys.exit(main())
