"""Compares a workflow query with reading an execution, and an update with W5.

    python -m benchmarks.features.handlers [--seconds 10]
    python -m benchmarks.features.handlers --nodes 3 --ask follower

The kinds of request take turns on an idle node, so a noisy machine affects all of them alike. The target for each ratio
of medians is 1.5.
"""

from __future__ import annotations

import asyncio
import json
from statistics import median
from time import perf_counter
from typing import Any, Final

from benchmarks.harness.code_workloads import deploy_code
from benchmarks.harness.engine_run import Options, load_of, options_of, register, run
from benchmarks.harness.load_client import Load, get, post, send_request
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import one_task
from benchmarks.w5 import PAUSE_S

TITLE = "queries and updates at idle"
WARM_UP_ROUNDS: Final = 20
BASELINES: Final = {
    "query": "read",
    "query after an update": "read after an update",
    "update": "W5",
    "update with a call": "W5",
}


async def measure(options: Options, node: Node) -> dict[str, Any]:
    await deploy_code(node)
    await register(node, one_task(options.language))
    _, started = await send_request(
        node.host, node.port, post("/v1/executions", b'{"workflow_id":"counter"}')
    )
    path = f"/v1/executions/{json.loads(started)['id']}"

    def load(request: bytes, expected: bytes = b'"result":') -> Load:
        return Load(request, statuses=(200,), must_hold=expected)

    read, query = (get(path), b'"workflow_id":"counter"'), post(f"{path}/queries/total", b"{}")
    update = load(post(f"{path}/updates/add", b'{"payload":1}'))
    loads = {
        "read": load(*read),
        "query": load(query),
        "read after an update": load(*read),
        "query after an update": load(query),
        "W5": load_of(one_task(options.language), options),
        "update": update,
        "update with a call": load(post(f"{path}/updates/add_with_call", b"{}")),
    }
    # The requests of a burst follow each other at once. The last burst brings the queried state up to date, so that
    # "query" finds nothing new, and "query after an update" finds exactly one update.
    bursts = [
        [loads["read"]],
        [loads["query"]],
        [update, loads["query after an update"]],
        [update, loads["read after an update"]],
        [loads["W5"]],
        [loads["update with a call"], load(query)],
    ]

    async def run_round() -> None:
        for burst in bursts:
            for each in burst:
                await each.run(node.host, node.port, in_flight=1, requests=1)
            await asyncio.sleep(PAUSE_S)

    for _ in range(WARM_UP_ROUNDS):
        await run_round()
    for each in loads.values():
        each.latencies.clear()
    until = perf_counter() + options.seconds
    while perf_counter() < until:
        await run_round()

    medians = {name: median(each.latencies) * 1000 for name, each in loads.items()}
    figures: dict[str, Any] = {"rounds": len(loads["read"].latencies)}
    for name, baseline in BASELINES.items():
        figures[f"{name} / {baseline}"] = {
            "median_ms": round(medians[name], 2),
            "baseline_ms": round(medians[baseline], 2),
            "ratio": round(medians[name] / medians[baseline], 2),
        }
    return figures


if __name__ == "__main__":
    run(options_of(TITLE, in_flight=1), measure, TITLE)
