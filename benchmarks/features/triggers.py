"""Compares the cost of a start from a Kafka message with a start through the API, in turns on three voters.

    python -m benchmarks.features.triggers
    python -m benchmarks.features.triggers --messages 2000 --rounds 2

The cost is the CPU time of the nodes, runners, and package hosts until all executions have finished. Kafka and the
client are not counted. Each API start is one request with an idempotency key, and the requests are spread over the
nodes like the partitions. The first round is a warm-up and is not reported.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import time
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, Final

import aiohttp

from benchmarks.harness.report import children_of, machine, print_table, process_use, write_json
from tests.packages.nodes import ECHO, nodes_with
from tests.packages.servers.kafka import MISSING, KafkaServer
from tests.support.nodes import login
from tests.support.nodes.cluster_process import Cluster
from tests.waiting import eventually

CONCURRENCY: Final = 64  # requests in flight per node
SCHEDULE: Final = {
    "workflow": "echo",
    "when": {"kafka.messages": {"connection": "bus", "topic": "orders"}, "begin": "earliest"},
    "inputs": {"n": "{{ schedule.event.value }}"},
    "concurrency": {"max": 10_000},
}


def measure(cluster: Cluster, count: int, start: Callable[[], object]) -> tuple[float, float]:
    """Return (CPU microseconds per execution, executions per second)."""
    leader = cluster.leader()

    def ended() -> int:
        engine = leader.request("GET", "/v1/status")["engine"]
        return int(engine["executions_ended_here"].get("completed", 0))

    goal, before, begun = ended() + count, sum(_used(node.pid) for node in cluster.alive()), time.monotonic()
    start()
    eventually(lambda: ended() >= goal, timeout_s=600, what="all have completed", every_s=0.1)
    took_s = time.monotonic() - begun
    applied = leader.request("GET", "/v1/status")["engine"]["applied_index"]

    def are_written() -> bool:
        stores = (node.request("GET", "/v1/status")["engine"]["store"] for node in cluster.alive())
        return all(each["durable_index"] >= applied for each in stores)

    eventually(are_written, timeout_s=60, what="the stores, which are written behind", every_s=0.1)
    return (sum(_used(node.pid) for node in cluster.alive()) - before) / count * 1e6, count / took_s


def _used(pid: int) -> float:
    return process_use(pid).cpu_s + sum(map(_used, children_of(pid)))


async def _start_by_api(cluster: Cluster, orders: list[Any]) -> None:
    waiting = iter(orders)

    async def work(address: str) -> None:
        for order in waiting:
            body, headers = (
                {"workflow_id": "echo", "inputs": {"n": order}},
                {"Idempotency-Key": uuid.uuid4().hex},
            )
            async with session.post(f"{address}/v1/executions", json=body, headers=headers) as answer:
                said = await answer.read()
                assert answer.status in (200, 202), said

    async with login.session(connector=aiohttp.TCPConnector(limit=0)) as session:
        await asyncio.gather(*[work(node.address) for node in cluster.alive() * CONCURRENCY])


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--messages", type=int, default=20_000, help="in each round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    if MISSING:
        raise SystemExit(MISSING)
    orders = [{"id": number, "customer": f"c-{number}", "total": 12.5} for number in range(options.messages)]
    with TemporaryDirectory() as folder, KafkaServer() as kafka, nodes_with(Path(folder), "kafka") as cluster:
        kafka.create("orders", partitions=3)
        with cluster.client() as client:
            client.connections.set("bus", kafka.plain(), type="kafka")
            client.register_workflow(ECHO, workflow_id="echo")
            client.schedules.put("orders", SCHEDULE)
        ways: dict[str, Callable[[], object]] = {
            "api": lambda: asyncio.run(_start_by_api(cluster, orders)),
            "kafka": partial(kafka.send, "orders", [json.dumps(each).encode() for each in orders]),
        }
        rounds = [
            {name: measure(cluster, len(orders), start) for name, start in ways.items()}
            for _ in range(options.rounds + 1)
        ][1:]
    rows: dict[str, Any] = {
        name: {
            unit: round(median(each[name][at] for each in rounds))
            for at, unit in enumerate(("cpu_us", "per_s"))
        }
        for name in ways
    }
    ratios = [each["kafka"][0] / each["api"][0] for each in rounds]
    rows["ratio"] = {how.__name__: round(how(ratios), 2) for how in (median, min, max)}
    print_table("triggers", [*rows.items(), ("machine", machine())])
    if options.json:
        write_json(options.json, {"messages": options.messages, **rows})


if __name__ == "__main__":
    main()
