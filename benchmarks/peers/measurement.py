"""One workload on one system: what W1 to W5 are for a node, in the same way for everybody."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path
from time import perf_counter
from typing import Any, Final

from benchmarks.harness.load_client import Load
from benchmarks.harness.report import latency_figures
from benchmarks.harness.workloads import CHAIN, FAN_OUT
from benchmarks.peers.systems import Call, RunningSystem
from benchmarks.peers.tree_meter import TreeMeter
from benchmarks.w5 import PAUSE_S

WARM_UP_S: Final = 1.0
WAITING: Final = 10_000
OVERTIME_S: Final = 90.0
"""For answers to requests that are under way when time is over; 1,600 steps by a queue of DBOS take most of it."""


@dataclass(frozen=True, slots=True)
class Workload:
    """`call`: whose request it sends; `counts`: how many `unit`s an execution is."""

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
"""In the order in which they run: what waits comes last, because it stays."""


async def measure(
    workload: Workload, call: Call, running: RunningSystem, *, seconds: float
) -> dict[str, Any]:
    """`value` in the workload's unit, latencies, and what the processes used. Raises WrongAnswer, TimeoutError."""
    async with asyncio.timeout(WARM_UP_S + seconds + OVERTIME_S):
        if workload.name == "w5":
            return await _at_idle(call, running, seconds)
        if workload.name == "w4":
            return await _under_load(workload, call, running, seconds=4 * seconds, requests=WAITING)
        await _load(call).run(running.host, running.port, in_flight=workload.in_flight, seconds=WARM_UP_S)
        return await _under_load(workload, call, running, seconds=seconds)


async def busy_percent() -> float:
    """What the machine does now, of all its cores: between two runs, the work of others."""
    before = _processor_times()
    await asyncio.sleep(2.0)
    spent = [now - then for then, now in zip(before, _processor_times(), strict=True)]
    idle = spent[3] + spent[4]  # waiting for the disk is idle, too
    return 100 * (1 - idle / max(1, sum(spent)))


def _processor_times() -> list[int]:
    """In ticks: user, nice, system, idle, iowait, irq, softirq, steal."""
    return [int(ticks) for ticks in Path("/proc/stat").read_text().splitlines()[0].split()[1:9]]


def _load(call: Call) -> Load:
    return Load(call.request, statuses=(200, 202), must_hold=call.holds, times=call.times)


async def _under_load(
    workload: Workload, call: Call, running: RunningSystem, *, seconds: float, requests: int = 1 << 62
) -> dict[str, Any]:
    """As many at once as the workload says, until time is over or so many were answered."""
    load, meter = _load(call), TreeMeter(running.parts)
    took_s = await load.run(
        running.host, running.port, in_flight=workload.in_flight, seconds=seconds, requests=requests
    )
    executions = len(load.latencies)
    return {"value": executions * workload.counts / took_s, **_figures(load, meter)}


async def _at_idle(call: Call, running: RunningSystem, seconds: float) -> dict[str, Any]:
    """One after the other, with pauses in which everything comes to rest."""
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
