"""Measures the cost of one transition for each node role, with three voters on loopback and 64 executions
in flight.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from pathlib import Path
from statistics import mean
from typing import Final

from benchmarks.cost import cpu_us
from benchmarks.growth.nodes import cost_of
from benchmarks.harness.load_client import get, send_request
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.workloads import CHAIN, effectful_chain, one_task
from tests.support.nodes.cluster_process import running_cluster
from tests.unit.coordinator.plans import chain
from tests.unit.coordinator.rig import MemoryLog, running

_IN_FLIGHT: Final = 64
_IDLE_S: Final = 20.0
_WORKERS: Final = 8


async def measure_costs(executions: int) -> dict[str, float]:
    """Return the costs by name, in CPU µs unless the name gives another unit."""
    async with running_nodes(nodes=3, data_parent=None, slots="1") as node:
        single = await cost_of(node, one_task(2), executions)
        before = await _log_figures(node)
        chained = await cost_of(node, effectful_chain(2), executions // 4)
        after = await _log_figures(node)
    async with running_nodes(nodes=3, data_parent=None, slots="1", ask="follower") as node:
        asked = await cost_of(node, one_task(2), executions)
    leader, follower = asked.nodes[2], asked.nodes[1]
    more = CHAIN - 1
    task = (chained.nodes[0] - single.nodes[0]) / more
    follower_task = (mean(chained.nodes[1:]) - mean(single.nodes[1:])) / more
    start_bytes, task_bytes = await _log_bytes()
    return {
        "api": asked.nodes[0] - follower,
        "start": leader - task,
        "task": task,
        "follower_start": follower - follower_task,
        "follower_task": follower_task,
        "runner": (chained.runners - single.runners) / more,
        "heartbeat": await asyncio.get_running_loop().run_in_executor(None, heartbeat_us),
        "log bytes of a start": start_bytes,
        "log bytes of a task": task_bytes,
        "commands in an entry": (after[1] - before[1]) / (after[0] - before[0]),
        "executions a second, follower asked": asked.per_second,
    }


async def _log_figures(node: Node) -> tuple[float, float]:
    """Return the leader's totals of (proposed batches, commands in them)."""
    _, body = await send_request(node.host, node.port, get("/metrics"))
    values = dict(line.rsplit(" ", 1) for line in body.decode().splitlines() if not line.startswith("#"))
    return float(values["thaiyyal_proposals_total"]), float(values["thaiyyal_commands_total"])


async def _log_bytes() -> tuple[float, float]:
    """Return the log bytes of a start and of a task outcome with a small value, at 64 in flight."""
    sizes = []
    for steps in (1, 11):
        log, plan = MemoryLog(), chain(steps, effect="write", level=2)
        with tempfile.TemporaryDirectory() as directory:
            async with running(Path(directory), {"plan": plan}, log=log, serve=True) as rig:
                await rig.run()
                first = len(log.entries)
                await asyncio.gather(*[rig.run() for _ in range(_IN_FLIGHT)])
                written = sum(len(command) for _, commands in log.entries[first:] for command in commands)
                sizes.append(written / _IN_FLIGHT)
    task = (sizes[1] - sizes[0]) / 10
    return sizes[0] - task, task


def heartbeat_us() -> float:
    """Return the leader's CPU time per idle worker per second, compared with having no workers."""
    costs = []
    for workers in (0, _WORKERS):
        with (
            tempfile.TemporaryDirectory() as directory,
            running_cluster(Path(directory), voters=1, workers=workers, options=("--slots", "1")) as cluster,
        ):
            pid = cluster.leader().pid
            assert pid is not None
            before = cpu_us(pid)
            time.sleep(_IDLE_S)
            costs.append((cpu_us(pid) - before) / _IDLE_S)
    return (costs[1] - costs[0]) / _WORKERS
