"""Measures one of the workloads W1 to W5 on one system, with the same method for every system."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path
from time import perf_counter
from typing import Any, Final

from benchmarks.harness.load_client import Load
from benchmarks.harness.report import latency_figures
from benchmarks.harness.tree_meter import TreeMeter
from benchmarks.harness.workloads import CHAIN, FAN_OUT
from benchmarks.peers.systems import Call, RunningSystem
from benchmarks.w5 import PAUSE_S

WAITING: Final = 10_000
OVERTIME_S: Final = 90.0
"""The grace period for requests in flight when the load ends. 1,600 steps through a DBOS queue need most of it."""


@dataclass(frozen=True, slots=True)
class Workload:
    """A workload to measure. `call` names the request to send, and `counts` is the number of units per execution."""

    name: str
    title: str
    call: str
    unit: str
    in_flight: int
    counts: int = 1


WORKLOADS: Final = (
    Workload("w5", "W5 start to result at idle", "w1", "ms", 1),
    Workload("w1", "W1 one task", "w1", "executions/s", 64),
    Workload("w2p", f"W2p chain of {CHAIN} pure steps", "w2p", "executions/s", 64),
    Workload("w2", f"W2 chain of {CHAIN} effectful tasks", "w2", "tasks/s", 64, CHAIN),
    Workload("w3", f"W3 fan-out to {FAN_OUT} tasks and join", "w3", "tasks/s", 16, FAN_OUT),
    Workload("w4", f"W4 {WAITING:,} waiting", "w4", "starts/s", 64),
)
"""The workloads in run order. Waiting executions come last, because they stay in the system."""


async def measure(
    workload: Workload, call: Call, running: RunningSystem, *, seconds: float, warm_up_s: float
) -> dict[str, Any]:
    """Return `value` in the workload's unit, latencies, and resource use. Raises `UnexpectedResponse` or
    `TimeoutError`.
    """
    async with asyncio.timeout(warm_up_s + seconds + OVERTIME_S):
        if workload.name == "w5":
            return await _at_idle(call, running, seconds)
        if workload.name == "w4":
            return await _under_load(workload, call, running, seconds=4 * seconds, requests=WAITING)
        await _load(call).run(running.host, running.port, in_flight=workload.in_flight, seconds=warm_up_s)
        return await _under_load(workload, call, running, seconds=seconds)


async def busy_percent() -> float:
    """Return the current CPU use across all cores. Between two runs, this is the background load."""
    before = _processor_times()
    await asyncio.sleep(1.0)
    spent = [now - then for then, now in zip(before, _processor_times(), strict=True)]
    idle = spent[3] + spent[4]  # waiting for the disk is idle, too
    return 100 * (1 - idle / max(1, sum(spent)))


def _processor_times() -> list[int]:
    """Return the CPU ticks for user, nice, system, idle, iowait, irq, softirq, and steal."""
    return [int(ticks) for ticks in Path("/proc/stat").read_text().splitlines()[0].split()[1:9]]


def _load(call: Call) -> Load:
    return Load(call.request, statuses=(200, 202), must_hold=call.holds, times=call.times)


async def _under_load(
    workload: Workload, call: Call, running: RunningSystem, *, seconds: float, requests: int = 1 << 62
) -> dict[str, Any]:
    """Run at the workload's concurrency until the time limit or the request count is reached."""
    load, meter = _load(call), TreeMeter(running.parts)
    took_s = await load.run(
        running.host, running.port, in_flight=workload.in_flight, seconds=seconds, requests=requests
    )
    executions = len(load.latencies)
    return {"value": executions * workload.counts / took_s, **_figures(load, meter)}


async def _at_idle(call: Call, running: RunningSystem, seconds: float) -> dict[str, Any]:
    """Send sequential requests, with pauses that let the system go idle."""
    await _load(call).run(running.host, running.port, in_flight=1, requests=20)
    load, meter = _load(call), TreeMeter(running.parts)
    until = perf_counter() + seconds
    while perf_counter() < until:
        await load.run(running.host, running.port, in_flight=1, requests=1)
        await asyncio.sleep(PAUSE_S)
    figures = _figures(load, meter)
    return {"value": figures["latency"]["p50_ms"], **figures}


def _figures(load: Load, meter: TreeMeter) -> dict[str, Any]:
    return {
        "executions": len(load.latencies),
        "latency": latency_figures(load.latencies),
        "cpu_percent": meter.cpu_percent(),
        "memory_mib": meter.memory_mib(),
    }
