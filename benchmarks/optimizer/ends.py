"""Checks that about 80 % of executions end within their `expected_end` range.

    python -m benchmarks.optimizer ends [--day-s 300]     fails unless 75 to 85 % do

One real node gets two days of load, each compressed into `--day-s`. Step durations are not compressed. The first day
provides the history. On the second, every execution is read through the API at random times, and each predicted range
is compared with the actual end.

The load is four times as high at noon as at midnight. At noon, services take 1.3 times as long, and executions queue
for one of them.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import random
import sys
from collections.abc import Callable, Sequence
from datetime import datetime
from itertools import pairwise
from statistics import median
from time import monotonic, time
from typing import Any, Final, NamedTuple

from benchmarks.harness.node_under_test import NodeFailed, running_nodes
from benchmarks.harness.report import machine, print_table
from thaiyyal.client import Client, ClientError

WITHIN: Final = (0.75, 0.85)
COVERAGE_MIN: Final = 0.8
"""The minimum share of reads that have a range. Rare predictions would make the target too easy."""
READS_MIN: Final = 400
READ_EVERY_S: Final = 8.0
"""The mean interval between reads of an execution. It gives about 9 reads a second at noon, which a busy leader can
handle.
"""
QUARTERS: Final = ("night", "morning", "afternoon", "evening")

Json = dict[str, Any]


def call(id: str, median_s: float, policy: Json | None = None, **more: float) -> Json:
    """A step that calls a service."""
    data = {"median_s": median_s, "slow": "{{ inputs.slow }}", **more}
    return {"id": id, "type": "service", "data": data, "policy": policy or {}}


def step(id: str, type: str, **data: Any) -> Json:
    return {"id": id, "type": type, "data": data}


def flow(*steps: Json, edges: Sequence[str] = ()) -> Json:
    """Build a workflow. Each edge is `source target` or `source:port target`, and the default is a chain."""
    written = []
    for edge in edges or [f"{a['id']} {b['id']}" for a, b in pairwise(steps)]:
        source, target = edge.split()
        source, _, port = source.partition(":")
        written.append({"source": source, "target": target} | ({"sourceHandle": port} if port else {}))
    return {"language": 2, "nodes": list(steps), "edges": written}


def workflows(per_s: float) -> dict[str, Json]:
    """Return the workflows. `per_s` is the start rate of each at noon, when the limited service is 75 % busy."""
    retry = {"retry": {"max_attempts": 4, "initial_interval_s": 0.7}}
    most = max(round(per_s / 0.75 * 2), 1)
    limit = {"concurrency": {"key": "'stock'", "max": most}}
    return {
        "chain": flow(call("a", 0.6), call("b", 1.5, spread=0.8), call("c", 0.4)),
        "branches": flow(
            call("check", 0.5),
            step("large", "condition", condition="input > 0.7"),
            call("review", 4.0),
            call("pass", 0.5),
            call("ship", 0.5),
            edges=("check large", "large:true review", "large:false pass", "review ship", "pass ship"),
        ),
        "parallel": flow(
            call("begin", 0.3),
            call("left", 1.5),
            call("right", 1.0, spread=0.9),
            step("both", "join"),
            call("end", 0.5),
            edges=("begin left", "begin right", "left both", "right both", "both end"),
        ),
        "loop": flow(
            step("each", "for_each", items="{{ inputs.items }}", max_concurrency=2),
            call("item", 0.6),
            call("sum", 0.4),
            edges=("each:item item", "each:done sum"),
        ),
        "retries": flow(call("order", 0.4), call("pay", 0.7, retry, fails=0.35), call("tell", 0.4)),
        "timer": flow(
            call("ask", 0.5), step("rest", "delay", duration="{{ inputs.rest }}"), call("fetch", 0.8)
        ),
        "signal": flow(call("offer", 0.4), step("paid", "wait_signal", name="paid"), call("book", 0.5)),
        "limited": flow(call("find", 0.4), call("reserve", 0.75 * most / per_s / 1.3 / 1.13, limit)),
    }


class Read(NamedTuple):
    """One read of an execution. `part` is the time of day from 0 to 1, and `range` is None if there was no ETA."""

    workflow: str
    part: float
    at: float
    range: tuple[float, float] | None
    ended_at: float

    @property
    def is_within(self) -> bool:
        """Whether there was a range and the execution ended within it."""
        return self.range is not None and self.range[0] <= self.ended_at <= self.range[1]


class DailyLoad:
    """Generates two days of load and collects the ETA reads."""

    def __init__(self, client: Client, *, day_s: float, per_s: float, rng: random.Random) -> None:
        self._client, self._day_s, self._per_s, self._rng = client, day_s, per_s, rng
        self._began = 0.0
        self.reads: list[Read] = []
        self.started = 0

    async def run(self) -> None:
        """Run the load until all executions have ended."""
        flows, rng = workflows(self._per_s), self._rng
        for id, each in flows.items():
            await self._client.register_workflow(each, workflow_id=id)
        self._began, due_s = monotonic(), 0.0
        async with asyncio.TaskGroup() as executions:
            while (due_s := due_s + rng.expovariate(self._per_s * len(flows))) < 2 * self._day_s:
                await asyncio.sleep(self._began + due_s - monotonic())
                noon = (1 - math.cos(2 * math.pi * due_s / self._day_s)) / 2
                if rng.random() < 0.25 + 0.75 * noon:
                    executions.create_task(self._one(rng.choice(list(flows)), slow=1 + 0.3 * noon))

    async def _one(self, workflow: str, *, slow: float) -> None:
        client, rng = self._client, self._rng
        inputs: Json = {"slow": slow}
        if workflow == "loop":
            inputs["items"] = list(range(min(round(rng.lognormvariate(1.6, 0.7)) + 1, 40)))
        elif workflow == "timer":
            inputs["rest"] = f"{round(rng.uniform(1000, 6000))}ms"
        id = (await client.start(workflow_id=workflow, inputs=inputs)).id
        self.started += 1
        if workflow == "signal":
            await asyncio.gather(self._follow(workflow, id), self._pay(id))
        else:
            await self._follow(workflow, id)

    async def _pay(self, id: str) -> None:
        await asyncio.sleep(0.4 + self._rng.lognormvariate(0.7, 0.8))
        await self._client.signal(id, "paid")

    async def _follow(self, workflow: str, id: str) -> None:
        """Read the execution at random times, independent of its progress, until it ends."""
        seen = []
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / READ_EVERY_S))
            found = await self._client.get(id)
            if found.finished_at is not None:
                break
            end, part = found.eta, (monotonic() - self._began) / self._day_s - 1
            if 0 <= part < 1:
                seen.append((part, time(), end and (_seconds(end.earliest), _seconds(end.latest))))
        self.reads += [Read(workflow, *each, _seconds(found.finished_at)) for each in seen]


def _seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def line_of(reads: Sequence[Read]) -> str:
    """Summarize the accuracy of the reads' ranges."""
    with_range = [(read, read.range) for read in reads if read.range is not None]
    if not with_range:
        return f"none of {len(reads)} reads had a range"

    def share(holds: Callable[[Read, tuple[float, float]], bool]) -> str:
        return f"{100 * sum(holds(*each) for each in with_range) / len(with_range):4.1f}"

    return (
        f"{share(lambda read, _: read.is_within)} within, {share(lambda read, end: read.ended_at < end[0])} sooner, "
        f"{share(lambda read, end: read.ended_at > end[1])} later; {len(with_range):5,} of {len(reads):5,} reads had a "
        f"range; {median(end[1] - end[0] for _, end in with_range):.1f} s wide, with "
        f"{median(read.ended_at - read.at for read, _ in with_range):.1f} s left (medians)"
    )


def verdict_of(reads: Sequence[Read]) -> tuple[bool, str]:
    """Return whether the check passes, and a summary line."""
    with_range = sum(read.range is not None for read in reads)
    if with_range < READS_MIN:
        return (
            False,
            f"FAILED: {with_range} reads had a range, and {READS_MIN} are needed; give a longer --day-s",
        )
    if with_range < COVERAGE_MIN * len(reads):
        return False, f"FAILED: only {with_range:,} of {len(reads):,} reads had a range"
    share = sum(read.is_within for read in reads) / with_range
    passes = WITHIN[0] <= share <= WITHIN[1]
    text = f"{100 * share:.1f} of 100 ended within their range ({with_range:,} reads); 75 to 85 are asked for"
    return passes, f"{'passed' if passes else 'FAILED'}: {text}"


async def measure(day_s: float, per_s: float, seed: int) -> DailyLoad:
    """Run the load on a fresh node."""
    steps = ["benchmarks.optimizer.ends_steps"]
    async with (
        running_nodes(nodes=1, data_parent=None, slots="2", steps=steps) as node,
        Client([f"{node.host}:{node.port}"]) as client,
    ):
        days = DailyLoad(client, day_s=day_s, per_s=per_s, rng=random.Random(seed))
        await days.run()
    return days


def _above_zero(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"must be above 0, got {text}")
    return float(text)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument(
        "--day-s", type=_above_zero, default=300.0, help="a day takes so long; 86400: a real one"
    )
    parser.add_argument("--per-s", type=_above_zero, default=2.0, help="starts of each workflow at noon")
    parser.add_argument("--seed", type=int, default=1, help="of arrivals, inputs and moments of reading")
    given = parser.parse_args(arguments)
    how = f"A day is compressed into {given.day_s:g} s" if given.day_s < 86_400 else "Days are not compressed"
    print(f"{how}: one of history, then one that is measured.", flush=True)
    try:
        days = asyncio.run(measure(given.day_s, given.per_s, given.seed))
    except* (ClientError, NodeFailed) as errors:
        sys.exit(f"FAILED: {errors.exceptions[0]}; on a busy machine give a lower --per-s")
    reads = days.reads
    rows = [(id, line_of([read for read in reads if read.workflow == id])) for id in workflows(given.per_s)]
    rows += [
        (name, line_of([read for read in reads if int(read.part * 4) == place]))
        for place, name in enumerate(QUARTERS)
    ]
    rows += [("all", line_of(reads)), ("executions", f"{days.started:,}"), ("machine", str(machine()))]
    print_table("Of 100 ranges that were read at random moments", rows)
    passes, text = verdict_of(reads)
    print(f"{text}; a day took {given.day_s:g} s")
    return 0 if passes else 1


if __name__ == "__main__":
    sys.exit(main())
