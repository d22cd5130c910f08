"""Growth measurements of real nodes on loopback, with TLS between them and fdatasync on."""

from __future__ import annotations

import json
import random
from collections.abc import AsyncIterator, Sequence
from statistics import mean
from typing import Final, NamedTuple

from benchmarks.cost import cpu_us
from benchmarks.growth.coordinator import Figures
from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import Load, post, send_request
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import descendants_of
from benchmarks.harness.workloads import Workload, one_task, start_body

_EXECUTIONS: Final = 1_000
_IN_FLIGHT: Final = 64


async def voters(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure a one-task execution by number of voters. The leader sends its entries to each follower."""
    for size in sizes:
        async with running_nodes(nodes=size, data_parent=None, slots="1") as node:
            cost = await cost_of(node, one_task(2), _EXECUTIONS)
        one = {"the leader, µs": cost.nodes[0]}
        if size > 1:
            one["each follower, µs"] = mean(cost.nodes[1:])
        yield size, {"total": {"all nodes, µs an execution": sum(cost.nodes)}, "one": one}


class Cost(NamedTuple):
    """The CPU µs per execution on each node (the load target first) and on all runners together."""

    nodes: list[float]
    runners: float
    per_second: float  # measured throughput


async def cost_of(node: Node, workload: Workload, executions: int) -> Cost:
    """Measure the workload's cost with `_IN_FLIGHT` concurrent requests."""
    await register(node, workload)
    load = Load(
        post("/v1/executions", start_body(workload, wait_s=WAIT_S)), statuses=(200,), must_hold=workload.holds
    )
    await load.run(node.host, node.port, in_flight=_IN_FLIGHT, requests=executions // 4)
    runners = [child for pid in node.pids for child in descendants_of(pid)]
    before = {pid: cpu_us(pid) for pid in (*node.pids, *runners)}
    seconds = await load.run(node.host, node.port, in_flight=_IN_FLIGHT, requests=executions)
    used = {pid: (cpu_us(pid) - then) / executions for pid, then in before.items()}
    nodes = [used[pid] for pid in node.pids]
    return Cost(nodes, sum(used[pid] for pid in runners), executions / seconds)


async def payload(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure uploading a text to one node, transforming it into one of equal size, and downloading that."""
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        for size in sizes:
            rounds = max(1, min(50, 2**20 // size))
            await _round_trip_payload(node, size, 0)
            runners = descendants_of(node.pids[0])
            before = cpu_us(node.pids[0]), sum(map(cpu_us, runners))
            for number in range(1, rounds + 1):
                await _round_trip_payload(node, size, number)
            after = cpu_us(node.pids[0]), sum(map(cpu_us, runners))
            took = [(b - a) / rounds / 1e6 for a, b in zip(before, after, strict=True)]
            yield size, {"total": {"the node, CPU s": took[0], "the runner, CPU s": took[1]}, "one": {}}


async def _round_trip_payload(node: Node, size: int, number: int) -> None:
    text = random.Random(number).randbytes(size // 2).hex()
    head = (
        b"PUT /v1/payloads HTTP/1.1\r\nHost: bench\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n"
    )
    status, answer = await send_request(node.host, node.port, head % len(text) + text.encode())
    assert status == 201, (status, answer[:500])
    steps = [
        {"id": "in", "type": "expression", "data": {"expression": "inputs.value"}},
        {"id": "out", "type": "turn", "data": {}},
    ]
    workflow = {"language": 2, "nodes": steps, "edges": [{"source": "in", "target": "out"}]}
    body = {
        "workflow": workflow,
        "inputs": {"value": {"$payload": json.loads(answer)["payload"]}},
        "wait_s": WAIT_S,
    }
    status, answer = await send_request(
        node.host, node.port, post("/v1/executions", json.dumps(body).encode())
    )
    assert b'"completed"' in answer, (status, answer[:500])
