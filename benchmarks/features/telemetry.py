"""Measures the overhead of metrics and traces, as the node's CPU time per W1 execution.

    python -m benchmarks.features.telemetry --rounds 100

- unmeasured: metrics are disabled (`benchmarks/unmeasured.py`)
- metrics: the default
- traces: half of the starts are also traced, to a collector in this process

The three nodes run at once and take turns under load, as in `benchmarks/cost.py`. A Prometheus scrape is measured
separately, because it happens about every 15 s regardless of load. Sampling half of the starts makes the cost stand out
from noise. The default rate, a tenth, costs a fifth as much.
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
    """Return the CPU time of one Prometheus scrape."""
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        before = cpu_us(node.pids[0])
        for _ in range(answers):
            status, _ = await send_request(node.host, node.port, get("/metrics"))
            assert status == 200, status
        return (cpu_us(node.pids[0]) - before) / answers / 1000


async def compare(rounds: int, executions: int) -> dict[str, Any]:
    """Return the median costs and the overhead ratios."""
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
