"""What metrics and traces cost a node, in processor time of its process for each execution of W1.

    python -m benchmarks.observing --rounds 100

unmeasured   the node's metrics taken away (unmeasured.py)
metrics      as it is
traces       also with half of the starts traced, to a collector in this process

The three run at once and get their load in turn (cost.py). What one answer to Prometheus takes is measured by itself:
it comes every 15 s or so, however many executions there are. A tenth of the starts, the default, costs a fifth of what
half of them do, which can be told from noise.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.cost import Variant, cpu_us, take_turns
from benchmarks.harness.load_client import get, send_request
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import one_task
from tests.support.servers.otlp import receiver


async def scrape_ms(answers: int = 50) -> float:
    """Processor time of one answer to Prometheus."""
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        before = cpu_us(node.pids[0])
        for _ in range(answers):
            status, _ = await send_request(node.host, node.port, get("/metrics"))
            assert status == 200, status
        return (cpu_us(node.pids[0]) - before) / answers / 1000


async def compare(rounds: int, executions: int) -> dict[str, Any]:
    """Medians, and how much more than without."""
    with receiver() as collector:
        here = Path.cwd()
        unmeasured = Variant(here, ["--load", "benchmarks.unmeasured"])
        metrics = Variant(here)
        traces = Variant(here, ["--otlp", collector.address, "--trace-sample", "0.5"])
        variants = [unmeasured, metrics, traces]
        await take_turns(variants, one_task(2), nodes=1, rounds=rounds, executions=executions)
        spans = len(collector.spans)
    return {
        "unmeasured": str(unmeasured),
        "metrics": str(metrics),
        "traces": str(traces),
        "metrics / unmeasured": metrics.ratio_to(unmeasured),
        "traces / metrics": traces.ratio_to(metrics),
        "spans": spans,
        "an answer to Prometheus, ms": round(await scrape_ms(), 1),
        "machine": machine(),
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--executions", type=int, default=2000, help="in a burst")
    arguments = parser.parse_args()
    print_table(
        "what observing costs", list(uvloop.run(compare(arguments.rounds, arguments.executions)).items())
    )
