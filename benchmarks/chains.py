"""Compares the cost of a step in long and short chains. It must not grow with the number of finished steps.

    python -m benchmarks.chains

One execution runs at a time on one node. Every step is a write, and therefore a separate task. The chains take turns
with the same total number of steps. The cost of a one-step chain is subtracted from each execution, to exclude the
start request and its response.
"""

from __future__ import annotations

import argparse
import sys
from statistics import median
from typing import Any, Final

import uvloop

from benchmarks.cost import cpu_us
from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import Load, post
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import descendants_of, machine, print_table
from benchmarks.harness.workloads import start_body, write_chain

SHORT: Final = 10
RATIO_MAX: Final = 1.1


async def _cost_us(node: Node, length: int, executions: int) -> float:
    """Processor time of the node and its runners for one execution."""
    workload = write_chain(length)
    request = post("/v1/executions", start_body(workload, wait_s=WAIT_S))
    load = Load(request, statuses=(200,), must_hold=workload.holds)
    pids = [*node.pids, *descendants_of(node.pids[0])]
    before = sum(map(cpu_us, pids))
    await load.run(node.host, node.port, in_flight=1, requests=executions)
    return (sum(map(cpu_us, pids)) - before) / executions


async def measure(length: int, rounds: int) -> dict[str, Any]:
    """Return the median costs over all rounds."""
    steps: list[tuple[float, float]] = []
    async with running_nodes(nodes=1, data_parent=None) as node:
        for each in (1, SHORT, length):
            await register(node, write_chain(each))
            await _cost_us(node, each, 1)
        for _ in range(rounds):
            one = await _cost_us(node, 1, 100)
            short = await _cost_us(node, SHORT, length // SHORT)
            long = await _cost_us(node, length, 1)
            steps.append(((short - one) / (SHORT - 1), (long - one) / (length - 1)))
    return {
        f"a step of {SHORT}, µs": round(median(short for short, _ in steps)),
        f"a step of {length}, µs": round(median(long for _, long in steps)),
        "ratio": round(median(long / short for short, long in steps), 2),
    }


def main() -> int:
    """Return 0 if the cost ratio is at most `RATIO_MAX`."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--length", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=15)
    chosen = parser.parse_args()
    found = uvloop.run(measure(chosen.length, chosen.rounds))
    print_table("processor time", [("machine", machine()), *found.items()])
    return 0 if found["ratio"] <= RATIO_MAX else 1


if __name__ == "__main__":
    sys.exit(main())
