"""Measures the sandbox's overhead for Python steps that make no connections, and for runner startup.

    python -m benchmarks.features.sandbox [--rounds 200] [--only W1]
    python -m benchmarks.features.sandbox --starts

As in access_policies.py, two tenants on one node get alternating short bursts of load. One has an egress policy, so its
steps are sandboxed. The results are median ratios of neighbouring bursts.
"""

from __future__ import annotations

import argparse
import asyncio
import hashlib
import json
from collections.abc import Iterable, Iterator
from itertools import product
from statistics import median
from time import perf_counter
from typing import Final

import uvloop

from benchmarks.components.runners import DEFINITION
from benchmarks.cost import cpu_us
from benchmarks.features.access_policies import KINDS, WARM_UP, WORKLOADS, BurstKind, with_tenant_header
from benchmarks.harness.load_client import Load, post, send_request
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import children_of, machine, print_table
from benchmarks.harness.workloads import registration
from node.worker.broker.access_broker import AccessBroker
from node.worker.messages import Task, TaskFrame, TaskOutcome
from node.worker.pool import WorkerPool
from node.worker.settings import WorkerSettings

RULE: Final = 'permit (principal, action == Action::"connect", resource == Host::"example.org:443");'
PLAIN, SANDBOXED = "plain", "walled"
WITH_PYTHON: Final = ("W1", "W2", "W3", "W5")
STARTS: Final = 15


async def loads(rounds: int, kinds: Iterable[str]) -> list[tuple[str, str]]:
    """Compare the duration of a burst and the CPU time of the node and its runners, for each kind of load."""
    rows = []
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        put = b"PUT" + post("/v1/access/rules", json.dumps({"text": RULE}).encode())[4:]
        registers = [post("/v1/workflows", registration(workload)) for workload in WORKLOADS]
        for tenant, request in (*product((PLAIN, SANDBOXED), registers), (SANDBOXED, put)):
            status, answer = await send_request(node.host, node.port, with_tenant_header(tenant, request))
            assert status < 300, answer
        for name in kinds:
            ratios = []
            for round in range(-WARM_UP, rounds):
                order = (PLAIN, SANDBOXED) if round % 2 else (SANDBOXED, PLAIN)
                costs = {tenant: await _burst(node, tenant, KINDS[name]) for tenant in order}
                if round >= 0:
                    ratios.append(
                        [
                            sandboxed / plain
                            for sandboxed, plain in zip(costs[SANDBOXED], costs[PLAIN], strict=True)
                        ]
                    )
            took, used = (median(part) for part in zip(*ratios, strict=True))
            rows.append((name, f"{took:.3f} of the time, {used:.3f} of the processor time"))
    return rows


async def _burst(node: Node, tenant: str, kind: BurstKind) -> tuple[float, float]:
    load = Load(with_tenant_header(tenant, kind.request), statuses=(kind.status,), must_hold=kind.holds)
    pids = [each for pid in node.groups()["node"] for each in _process_tree(pid)]
    before, began = sum(map(cpu_us, pids)), perf_counter()
    await load.run(node.host, node.port, in_flight=kind.in_flight, requests=kind.requests)
    return perf_counter() - began, sum(map(cpu_us, pids)) - before


def _process_tree(pid: int) -> Iterator[int]:
    yield pid
    for child in children_of(pid):
        yield from _process_tree(child)


class _Pool:
    """A worker pool in which every tenant has the egress policy."""

    def __init__(self, reserve: int) -> None:
        self._outcomes: asyncio.Queue[list[TaskOutcome]] = asyncio.Queue()
        self.pool = WorkerPool(
            slots=1,
            settings=WorkerSettings(load=("benchmarks.steps",), walled_reserve=reserve),
            on_results=self._outcomes.put_nowait,
            fetch_plan=self._definition,
            access_broker=AccessBroker(self),
        )

    def rule_texts(self, tenant: str) -> tuple[str, ...]:
        return (RULE,)

    def secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        return {}

    async def _definition(self, plan_hash: bytes) -> bytes:
        return DEFINITION

    async def first_task_s(self, tenant: str) -> float:
        """Return the latency of the first task of a tenant that has no runner yet."""
        plan = hashlib.sha256(DEFINITION).digest()
        task = Task("0" * 26, 0, (), 1, plan, {}, None, None, None, None, "key", None)
        began = perf_counter()
        self.pool.submit([TaskFrame(task, tenant=tenant)])
        [outcome] = await self._outcomes.get()
        assert outcome.result is not None, outcome.lost
        return perf_counter() - began


async def starts() -> list[tuple[str, str]]:
    """Return the median startup times of runners."""
    shared, cold, blank, measured = [], [], [], []
    without, with_reserve = _Pool(0), _Pool(1)
    for each in (without, with_reserve):
        await each.pool.start()
        await each.pool.sandboxes.probe()
        await each.first_task_s("first")
    for number in range(STARTS):
        await asyncio.sleep(1.0)  # let the pool refill its spare runners
        another, began = _Pool(0), perf_counter()
        await another.pool.start()
        shared.append(perf_counter() - began)
        await another.pool.sandboxes.probe()
        measured.append(perf_counter() - began - shared[-1])
        await another.pool.close()
        cold.append(await without.first_task_s(f"tenant{number}"))
        blank.append(await with_reserve.first_task_s(f"tenant{number}"))
    for each in (without, with_reserve):
        await each.pool.close()
    named = {
        "a shared runner, until it is ready": shared,
        "a walled one, until its first result": cold,
        "the same from the reserve": blank,
        "the trial at a node's start, beside its runners'": measured,
    }
    return [(name, f"{median(took) * 1000:.1f} ms") for name, took in named.items()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--only", choices=WITH_PYTHON, action="append", help="may be repeated")
    parser.add_argument("--starts", action="store_true", help="of runners")
    arguments = parser.parse_args()
    rows = uvloop.run(
        starts() if arguments.starts else loads(arguments.rounds, arguments.only or WITH_PYTHON)
    )
    print_table("Behind a wall against without", [*rows, ("machine", machine())])


if __name__ == "__main__":
    main()
