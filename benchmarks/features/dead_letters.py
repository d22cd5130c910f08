"""Measures the memory of many dead letters in one coordinator, and the time to list and resolve them.

    python -m benchmarks.features.dead_letters --count 50000

The log and the workers are in memory, so the figures cover only the state machine and the leader. The longest event
loop iteration shows how long other requests are blocked.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import resource
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.harness.report import machine, print_table
from node.features.dead_letters.queries import GroupDeadLetters, ListDeadLetters, change_all
from node.features.dead_letters.views import DeadLetterFilter
from node.language import codec
from node.language.messages import SegmentResult, StepPolicy, Task
from tests.support.rigs.forwarding_rig import engine_of
from tests.unit.coordinator.plans import Seg, done, failed, make_plan
from tests.unit.coordinator.rig import Rig, running

POLICY = StepPolicy(on_exhausted="dead_letter")
PLAN = make_plan([Seg(), Seg(effect="write", after=[0], needs=[0], policy=POLICY)])
ALL = DeadLetterFilter()


def behave(task: Task) -> SegmentResult:
    """Complete the first step and always fail the second."""
    if task.segment == 0:
        return done(PLAN, 0, codec.encode({"order": task.execution_id}))
    return failed("s1", f"no stock for {task.execution_id}")


async def measure(name: str, work: Callable[[], Awaitable[Any]]) -> tuple[str, str]:
    """Return a report row with the duration of `work` and the longest event loop iteration."""
    gc.collect()
    gc.freeze()
    started = time.perf_counter()
    longest = 0.0
    task = asyncio.ensure_future(work())
    while not task.done():
        turn = time.perf_counter()
        await asyncio.sleep(0)
        longest = max(longest, time.perf_counter() - turn)
    task.result()
    return name, f"{time.perf_counter() - started:.3f} s, longest turn {longest * 1000:.1f} ms"


async def wait_for_dead_letters(rig: Rig, count: int) -> None:
    while len(rig.engine.replica.state.deadletters) < count:
        await asyncio.sleep(0.005)


async def run(count: int) -> None:
    """Take and print all measurements."""
    with TemporaryDirectory() as directory:
        async with running(Path(directory), {"plan": PLAN}, behave=behave, capacity=100_000) as rig:
            ask = engine_of(rig.engine).call_leader
            before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
            started = time.perf_counter()
            for _ in range(count // 1000):
                await rig.engine.starts.start([rig.request() for _ in range(1000)])
            await wait_for_dead_letters(rig, count)
            made_s = time.perf_counter() - started
            held = (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before) * 1024 / count
            rows = [
                ("made, with their executions", f"{made_s:.3f} s"),
                await measure("list, newest 50", lambda: ask(ListDeadLetters(ALL))),
                await measure(
                    "list, none matches", lambda: ask(ListDeadLetters(DeadLetterFilter(queue="other")))
                ),
                await measure("groups", lambda: ask(GroupDeadLetters(ALL))),
                await measure("dry run", lambda: change_all(ask, "redrive", ALL, dry_run=True)),
                await measure("redrive all", lambda: change_all(ask, "redrive", ALL, resend_unknown=True)),
            ]
            await wait_for_dead_letters(rig, count)
            rows.append(await measure("purge all", lambda: change_all(ask, "purge", ALL)))
    print(machine())
    print_table(f"{count} dead letters, {held:.0f} bytes each with their executions", rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=50_000)
    asyncio.run(run(parser.parse_args().count))


if __name__ == "__main__":
    main()
