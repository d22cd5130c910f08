"""Measures the resource use of an idle cluster.

    python -m benchmarks.idle                        three voters and a worker, 30 s
    python -m benchmarks.idle --tree ../before       the code of another checkout
    python -m benchmarks.idle --partitions 32        with that many partitions besides `default`

For each node, it reports CPU time as a percentage of a core, wake-ups of the event loop thread, the memory of the
node and its runners, its threads and open files, and the time until it is ready after a restart. The wake-up count does
not depend on other load on the machine. The node's name is its role in `default`.
"""

from __future__ import annotations

import argparse
import asyncio
from pathlib import Path
from time import perf_counter
from typing import Any, Final

import uvloop

from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.partitions import create_partition, wait_for_voters
from benchmarks.harness.report import children_of, machine, print_table, process_use

SETTLE_S: Final = 30.0
"""The wait after the last join, so that certificates, voter changes, replication, and peer discovery are done."""


def cpu_s(pid: int) -> float:
    """Return the CPU time of all live threads, more precisely than the clock ticks of `process_use`."""
    tasks = Path(f"/proc/{pid}/task").iterdir()
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9


def wake_ups(pid: int) -> int:
    """Return the number of voluntary context switches of the main thread, which runs the event loop."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches"))


async def measure(
    nodes: int, workers: int, partitions: int, seconds: float, tree: Path | None
) -> dict[str, Any]:
    """Return the figures for each node."""
    async with running_nodes(
        nodes=nodes, workers=workers, data_parent=None, slots="1", tree=tree, steps=()
    ) as node:
        for number in range(partitions):
            await create_partition(node.port, f"p{number}")
        for number in range(partitions):
            await wait_for_voters(node.port, f"p{number}", nodes)
        await asyncio.sleep(SETTLE_S)
        names = ["leader", *["follower"] * (nodes - 1), *["worker"] * workers]
        before = [(cpu_s(pid), wake_ups(pid)) for pid in node.pids]
        begun = perf_counter()
        await asyncio.sleep(seconds)
        took = perf_counter() - begun
        rows = {}
        for number, (name, pid) in enumerate(zip(names, node.pids, strict=True), 1):
            cpu, woken = before[number - 1]
            rows[f"{name} {number}"] = {
                "cpu_percent": round((cpu_s(pid) - cpu) / took * 100, 2),
                "wake_ups_per_s": round((wake_ups(pid) - woken) / took, 1),
                "mib": round(process_use(pid).rss_bytes / 2**20, 1),
                "runner_mib": round(sum(process_use(each).rss_bytes for each in children_of(pid)) / 2**20, 1),
                "threads": len(list(Path(f"/proc/{pid}/task").iterdir())),
                "open_files": len(list(Path(f"/proc/{pid}/fd").iterdir())),
            }
        for row, process in zip(rows.values(), node.processes, strict=True):
            process.stop()
            begun = perf_counter()
            await process.restart()
            row["start_s"] = round(perf_counter() - begun, 2)
        return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, choices=[1, 3, 5], default=3)
    parser.add_argument("--workers", type=int, default=1)
    parser.add_argument("--partitions", type=int, default=0)
    parser.add_argument("--seconds", type=float, default=30.0)
    parser.add_argument("--tree", type=Path)
    arguments = parser.parse_args()
    rows = uvloop.run(
        measure(arguments.nodes, arguments.workers, arguments.partitions, arguments.seconds, arguments.tree)
    )
    print_table("at rest", [*rows.items(), ("machine", machine())])


if __name__ == "__main__":
    main()
