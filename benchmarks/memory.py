"""Compares a node's memory before and after a load.

python -m benchmarks.memory      400,000 executions of W1, about three minutes
"""

from __future__ import annotations

import argparse
import asyncio
from typing import Any, Final

import uvloop

from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import Load, post
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.report import machine, print_table, process_use
from benchmarks.harness.workloads import one_task, start_body

REST_S: Final = 15.0


async def measure(executions: int) -> dict[str, Any]:
    """Return the resident MiB of the node process at each stage."""
    workload = one_task(2)
    request = post("/v1/executions", start_body(workload, wait_s=WAIT_S))
    async with running_nodes(nodes=1, data_parent=None) as node:

        def resident_mib() -> float:
            return round(process_use(node.pids[0]).rss_bytes / 2**20, 1)

        await register(node, workload)
        found = {"before": resident_mib()}
        load = Load(request, statuses=(200,), must_hold=workload.holds)
        await load.run(node.host, node.port, in_flight=48, requests=executions)
        found["at the end of the load"] = resident_mib()
        await asyncio.sleep(REST_S)
        return {**found, f"{REST_S:g} s later": resident_mib()}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--executions", type=int, default=400_000)
    rows = uvloop.run(measure(parser.parse_args().executions))
    print_table("memory in MiB", [("machine", machine()), *rows.items()])
