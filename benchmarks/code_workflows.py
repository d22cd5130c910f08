"""The cost of workflow functions: W2 and W3 as code against their graphs, and a late call against an early one.

`python -m benchmarks.peers` compares the same functions with other engines.
"""

from __future__ import annotations

from statistics import median
from typing import Any, Final

from benchmarks.harness.code_workloads import CODE_WORKLOADS, deploy_code
from benchmarks.harness.engine_run import WARM_UP_S, Options, load_of, options_of, register, run
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import Workload, effectful_chain, fan_out
from thaiyyal import Client

TITLE = "workflow functions"
EARLY: Final = 10
LATE: Final = 10_000
WINDOW: Final = 1000
"""The number of calls whose mean time is compared. It is large enough to include the periodic saves to disk."""
ROUNDS: Final = 3


async def measure(options: Options, node: Node) -> dict[str, Any]:
    await deploy_code(node)
    figures: dict[str, Any] = {}
    for name, graph, in_flight in (("w2", effectful_chain(2), 64), ("w3", fan_out(2), 16)):
        await register(node, graph)
        as_graph, as_code = [
            await _tasks_per_s(each, options, node, in_flight) for each in (graph, CODE_WORKLOADS[name])
        ]
        figures[name] = {
            "graph_tasks_per_s": round(as_graph),
            "calls_per_s": round(as_code),
            "ratio": round(as_code / as_graph, 2),
        }
    marks, early, late = [EARLY, EARLY + WINDOW, LATE, LATE + WINDOW], [], []
    async with Client(f"{node.host}:{node.port}") as client:
        for _ in range(ROUNDS):
            times = (await client.run(workflow_id="long-chain", inputs={"marks": marks})).final_output
            early.append((times[1] - times[0]) / WINDOW * 1000)
            late.append((times[3] - times[2]) / WINDOW * 1000)
    figures["one call"] = {
        f"ms_from_call_{EARLY}": round(median(early), 3),
        f"ms_from_call_{LATE}": round(median(late), 3),
        "ratio": round(median(late) / median(early), 2),
    }
    return figures


async def _tasks_per_s(workload: Workload, options: Options, node: Node, in_flight: int) -> float:
    await load_of(workload, options).run(node.host, node.port, in_flight=in_flight, seconds=WARM_UP_S)
    load = load_of(workload, options)
    seconds = await load.run(node.host, node.port, in_flight=in_flight, seconds=options.seconds)
    return len(load.latencies) * workload.tasks / seconds


if __name__ == "__main__":
    run(options_of(TITLE, seconds=5.0), measure, TITLE)
