"""Growth measurements of the coordinator, with real stores, an in-memory log, instant workers, and no HTTP."""

from __future__ import annotations

import asyncio
import gc
import json
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.report import process_use
from node.coordinator.compiler import language_compiler
from node.coordinator.settings import Settings
from node.language.loading.loader import load
from node.language.messages import Concurrency, ControlPlan, SegmentResult, StepPolicy, Task
from node.language.plan import compile_plan
from tests.unit.coordinator.plans import Seg, chain, done, make_plan, spawns, waits
from tests.unit.coordinator.rig import FakeWorkers, MemoryLog, Rig, running

Figures = dict[str, dict[str, float]]
_BATCH: Final = 100
_PROBES: Final = 1_000


class CpuTimer:
    """Measures the CPU time of all threads since the timer was created."""

    def __init__(self) -> None:
        self._since = time.process_time()

    @property
    def seconds(self) -> float:
        return time.process_time() - self._since

    def us_each(self, count: int) -> float:
        return self.seconds / count * 1e6


def rss_bytes() -> int:
    """Return the resident memory of this process after a garbage collection."""
    gc.collect()
    return process_use(_own_pid()).rss_bytes


def _own_pid() -> int:
    return int(Path("/proc/self").readlink().name)


async def live(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure the cost of executions that wait for a timer, and their effect on other executions."""
    for size in sizes:
        with tempfile.TemporaryDirectory() as directory:
            yield size, await _live(Path(directory), size)


async def _live(directory: Path, size: int) -> Figures:
    sleeper, quick = chain(1, effect="wait", level=2), chain(1, effect="write", level=2)

    def behave(task: Task) -> SegmentResult:
        if task.plan_hash == quick.hash or task.resume is not None:
            return done(quick, 0)
        return waits(sleeper, 0, duration_s=360_000.0)

    log = MemoryLog()
    most, state_bytes = 2 * size + 1000, max(size * 4096, 1 << 30)
    settings = Settings(
        executions_live_max=most,
        executions_in_memory_max=most,
        state_bytes_max=state_bytes,
        state_bytes_per_tenant_max=state_bytes,
    )
    before = rss_bytes()
    plans = {"sleeper": sleeper, "quick": quick}
    async with running(directory, plans, log=log, behave=behave, settings=settings, serve=True) as rig:
        cpu = CpuTimer()
        for _ in range(size // _BATCH):
            await rig.engine.starts.start([rig.request("sleeper") for _ in range(_BATCH)])
            _clear_fakes(rig, log)
        live = len(rig.engine.replica.state.executions)
        assert live == size, f"{live} of {size} were let in"
        while rig.engine.stats()["timers"] < size:
            await asyncio.sleep(0.01)
        starting = cpu.seconds
        await _flushed(rig)
        _clear_fakes(rig, log)
        memory = rss_bytes() - before
        one = {"execution of one task, µs": await _cost_of_one(rig, "quick")}
        for name, filters in {
            "page of a list": {},
            "page of those that failed": {"status": "failed"},
            "last page": {"cursor": "60"},
        }.items():
            cpu = CpuTimer()
            for _ in range(20):
                await rig.engine.executions.page(limit=50, **filters)  # type: ignore[arg-type]
            one[f"{name}, µs"] = cpu.us_each(20)
        await _flushed(rig)
        cpu = CpuTimer()
        snapshot = sum(map(len, rig.engine.replica.begin_snapshot()[1]))
        snapshotting = cpu.seconds
    cpu = CpuTimer()
    async with running(directory, plans, log=log, behave=behave, settings=settings) as rig:
        assert rig.engine.stats()["timers"] == size
        restarting = cpu.seconds
    total = {
        "memory, bytes": float(memory),
        "starting, CPU s": starting,
        "a restart, CPU s": restarting,
        "a snapshot, CPU s": snapshotting,
        "a snapshot, bytes": float(snapshot),
    }
    return {"total": total, "one": one}


async def _flushed(rig: Rig) -> None:
    while rig.engine.replica.durable_index() < rig.engine.replica.applied_index:
        await rig.engine.replica.flush()
        await asyncio.sleep(0)


def _clear_fakes(rig: Rig, log: MemoryLog) -> None:
    """Clear the in-memory log and the fake workers' records, so that they do not count as coordinator memory."""
    rig.workers.seen.clear()
    for index in range(rig.engine.replica.durable_index() - 1, -1, -1):
        term, commands = log.entries[index]
        if not commands:
            return
        log.entries[index] = (term, [])


async def _cost_of_one(rig: Rig, plan: str) -> float:
    """Return the CPU µs per one-task execution, with 20 in flight."""

    async def client() -> None:
        for _ in range(_PROBES // 20):
            await rig.run(plan)

    await rig.run(plan)
    cpu = CpuTimer()
    await asyncio.gather(*[client() for _ in range(20)])
    return cpu.us_each(_PROBES)


async def workers(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure the leader's cost per one-task execution, by number of workers."""
    plan = chain(1, effect="write", level=2)
    for size in sizes:
        with tempfile.TemporaryDirectory() as directory:
            async with running(Path(directory), {"plan": plan}, serve=True) as rig:
                rig.engine.leader.roster.set_capacity("w1", 0)
                for number in range(size):
                    name = f"worker-{number}"
                    sink = FakeWorkers(rig.engine, rig.workers.behave, id=name)
                    rig.engine.leader.roster.attach(name, sink, capacity=200, slots=2)
                yield (
                    size,
                    {"total": {}, "one": {"execution of one task, µs": await _cost_of_one(rig, "plan")}},
                )


async def definition(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure compiling chains and running them, as separate effectful tasks or as one task."""
    for size in sizes:
        total = {}
        for name, kind, data in (
            ("pure", "expression", {"expression": "input + 1"}),
            ("effectful", "http", {"url": "http://example.org/"}),
        ):
            raw = json.dumps(_chain(size, kind, data)).encode()
            cpu = CpuTimer()
            compiled = language_compiler()(raw)
            total[f"compiling {name} steps, CPU s"] = cpu.seconds
        total["the plan in the log, bytes"] = float(len(compiled.control_bytes))
        cpu = CpuTimer()
        compile_plan(load(raw))
        total["compiling at a runner, CPU s"] = cpu.seconds
        total["coordinating effectful steps, CPU s"] = await _cost_of(compiled.control)
        yield size, {"total": total, "one": {}}


def _chain(size: int, kind: str, data: dict[str, Any]) -> dict[str, Any]:
    ids = [f"s{number}" for number in range(size)]
    edges = [{"source": a, "target": b} for a, b in pairwise(ids)]
    first = {"id": ids[0], "type": "number", "data": {"value": 1}}
    nodes = [first, *({"id": step_id, "type": kind, "data": data} for step_id in ids[1:])]
    return {"language": 2, "nodes": nodes, "edges": edges}


async def fan_out(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure fan-outs: explicit steps with a join, loop items, and loop items with a concurrency limit of ten."""
    for size in sizes:
        wide = make_plan(
            [Seg(), *(Seg(effect="read", after=[0]) for _ in range(size)), Seg(after=range(1, size + 1))]
        )
        loop = make_plan([Seg(body=1), Seg(effect="read", scope=1)])
        limited = StepPolicy(concurrency=Concurrency(10))
        slots = make_plan([Seg(body=1), Seg(effect="read", scope=1, policy=limited)])
        yield (
            size,
            {
                "total": {
                    "steps and a join, CPU s": await _cost_of(wide),
                    "items of a loop, all at once, CPU s": await _cost_of(loop, items=size, at_once=size),
                    "items, ten at once, CPU s": await _cost_of(loop, items=size, at_once=10),
                    "items, ten slots, CPU s": await _cost_of(slots, items=size, at_once=size),
                },
                "one": {},
            },
        )


async def _cost_of(plan: ControlPlan, *, items: int = 0, at_once: int = 0) -> float:
    """CPU seconds of one execution."""
    behave: Callable[[Task], SegmentResult] = lambda task: (  # noqa: E731
        spawns(plan, 0, [b"\x01"] * items, at_once=at_once)
        if items and task.segment == 0 and task.resume is None
        else done(plan, task.segment, live=plan.segments[task.segment].edges_out)
    )
    with tempfile.TemporaryDirectory() as directory:
        # otherwise the number of flushes would depend on machine load
        settings = Settings(flush_interval_s=3600.0)
        async with running(
            Path(directory), {"plan": plan}, behave=behave, settings=settings, serve=True
        ) as rig:
            await rig.engine.starts.start([rig.request()])
            cpu = CpuTimer()
            [view] = await rig.engine.starts.start([rig.request()], wait_s=600)
            assert getattr(view, "status", None) == "completed", view
            return cpu.seconds
