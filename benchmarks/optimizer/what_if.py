"""Compares what-if simulations with real runs, and fails if a predicted p95 is off by more than 15 %.

    python -m benchmarks.optimizer what-if [--seconds 8] [--executions 10000]

Three loads run with identical arrivals and durations on one node with 2, 4, and 8 slots, and on 2 and 4 nodes with 2
slots each. Each run is predicted from the recordings of other runs, through the API of the cluster that recorded them.
Steps only sleep, so a slot needs no core. Finally, a simulation of many executions is timed.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import math
import random
import statistics
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from itertools import pairwise
from typing import Any, Final, NamedTuple

import uvloop

from benchmarks.harness.load_client import get, send_request
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.report import machine, print_table
from node.features.optimizer.simulation.messages import BASELINE_ERROR_MAX
from thaiyyal import Client

WHAT_IF_S_MAX: Final = 10.0
_APART_S: Final = 1.0
CLUSTERS: Final = ((1, 2), (1, 4), (1, 8), (2, 2), (4, 2))
"""(nodes, slots of each)."""

Start = tuple[float, str, dict[str, Any]]
"""(when, workflow, inputs)."""


def _sleeps(id: str, seconds: str) -> dict[str, Any]:
    return {
        "id": id,
        "type": "task",
        "data": {"step": "busy_for", "args": {"seconds": f"{{{{ {seconds} }}}}"}},
    }


def _chain(*steps: dict[str, Any]) -> dict[str, Any]:
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(steps)]
    return {"language": 2, "nodes": steps, "edges": edges}


WORKFLOWS: Final[dict[str, dict[str, Any]]] = {
    "steady": _chain(_sleeps("work", "inputs.s")),
    "bursts": _chain(_sleeps("first", "inputs.s"), _sleeps("second", "inputs.s * 2")),
    "loops": {
        "language": 2,
        "nodes": [
            {"id": "each", "type": "for_each", "data": {"items": "{{ inputs.items }}", "max_concurrency": 6}},
            _sleeps("work", "item"),
            {"id": "rest", "type": "delay", "data": {"duration": "50ms"}},
        ],
        "edges": [
            {"source": "each", "sourceHandle": "item", "target": "work"},
            {"source": "each", "sourceHandle": "done", "target": "rest"},
        ],
    },
    "beside": _chain(_sleeps("work", "inputs.s")),
    "many": _chain(*[_sleeps(f"step{number}", "0") for number in range(4)]),
}


def steady(seconds: float, chance: random.Random) -> list[Start]:
    """Return random arrivals that keep 1.7 slots busy on average."""
    times = sorted(chance.uniform(0, seconds) for _ in range(round(seconds * 11)))
    return [(at, "steady", {"s": chance.uniform(0.08, 0.23)}) for at in times]


def bursts(seconds: float, chance: random.Random) -> list[Start]:
    """Return bursts of 20 two-step executions."""
    times = [number * 2.5 for number in range(max(round(seconds / 2.5), 2)) for _ in range(20)]
    return [(at, "bursts", {"s": chance.uniform(0.04, 0.1)}) for at in times]


def loops(seconds: float, chance: random.Random) -> list[Start]:
    """Return loops of 2 to 8 items in bursts of four, mixed with random arrivals of another workflow."""
    times = [at // 4 * 1.25 + chance.uniform(0, 0.1) for at in range(4 * max(math.ceil(seconds / 1.25), 5))]
    own: list[Start] = [
        (at, "loops", {"items": [chance.uniform(0.04, 0.1) for _ in range(2 + number % 7)]})
        for number, at in enumerate(times)
    ]
    other: list[Start] = [
        (chance.uniform(0, seconds), "beside", {"s": 0.15}) for _ in range(round(seconds * 2))
    ]
    return sorted(own + other, key=lambda start: start[0])


LOADS: Final[dict[str, Callable[[float, random.Random], list[Start]]]] = {
    each.__name__: each for each in (steady, bursts, loops)
}


class LoadResult(NamedTuple):
    """The result of one load on one cluster: its p95, and its predictions for the other clusters."""

    p95_s: float
    answers: dict[tuple[int, int], dict[str, Any]]


async def _run(client: Client, starts: list[Start]) -> None:
    began = time.monotonic()

    async def one(at: float, workflow: str, inputs: dict[str, Any]) -> None:
        await asyncio.sleep(began + at - time.monotonic())
        await client.run(workflow_id=workflow, inputs=inputs)

    await asyncio.gather(*[one(*start) for start in starts])


async def _wait_for_tables(client: Client) -> None:
    now = datetime.now(UTC)
    async with asyncio.timeout(60):
        while datetime.fromisoformat((await client.analytics.sql("SELECT 1")).complete_until) < now:
            await asyncio.sleep(0.2)


async def _on_cluster(nodes: int, slots: int, seconds: float) -> dict[str, LoadResult]:
    async with (
        running_nodes(nodes=1, workers=nodes - 1, data_parent=None, slots=str(slots), uses_load=True) as node,
        Client(f"http://{node.host}:{node.port}") as client,
    ):
        async with asyncio.timeout(60):
            while (
                json.loads((await send_request(node.host, node.port, get("/v1/cluster")))[1])["members_up"]
                < nodes
            ):
                await asyncio.sleep(0.1)
        for name, workflow in WORKFLOWS.items():
            await client.register_workflow(workflow, workflow_id=name)
        for name in ("steady", "bursts", "loops"):  # warm up every runner's plan, without the workflow id
            inputs = {"s": 0.03, "items": [0.03]}
            await asyncio.gather(
                *[client.run(WORKFLOWS[name], inputs=inputs) for _ in range(2 * nodes * slots)]
            )
        await asyncio.sleep(1.5 * _APART_S)
        # spaced equally on every cluster, as each is background load for the next
        for load in LOADS.values():
            await asyncio.gather(
                _run(client, load(seconds, random.Random(1))), asyncio.sleep(seconds + _APART_S / 2)
            )
        await _wait_for_tables(client)
        found = {}
        for name in LOADS:
            sql = "SELECT quantile_cont(duration_s, 0.95) FROM executions WHERE workflow = $name"
            [[p95_s]] = (await client.analytics.sql(sql, params={"name": name})).rows
            answers = {}
            for other in CLUSTERS:
                if (other[0] == nodes) != (other[1] == slots):
                    change = {"slots": other[1]} if other[0] == nodes else {"workers": other[0]}
                    answers[other] = await client.optimizer.what_if(name, **change)
            found[name] = LoadResult(p95_s, answers)
        return found


async def _time_of_many(executions: int) -> tuple[float, dict[str, Any]]:
    """Time a simulation of many four-step executions. 10,000 of them reach the limit on replayed attempts."""
    async with (
        running_nodes(nodes=1, data_parent=None, slots="2", uses_load=True) as node,
        Client(f"http://{node.host}:{node.port}") as client,
    ):
        await client.register_workflow(WORKFLOWS["many"], workflow_id="many")
        left = iter(range(executions))

        async def one_by_one() -> None:
            for _ in left:
                await client.run(workflow_id="many")

        await asyncio.gather(*[one_by_one() for _ in range(32)])
        await _wait_for_tables(client)
        began = time.monotonic()
        answer = await client.optimizer.what_if("many", workers=3)
        return time.monotonic() - began, answer


def _named(cluster: tuple[int, int]) -> str:
    return f"{cluster[0]} x {cluster[1]}"


async def _measure(seconds: float, executions: int) -> list[str]:
    """Run all comparisons and return the failures."""
    ran = {cluster: await _on_cluster(*cluster, seconds) for cluster in CLUSTERS if seconds}
    failed, misses, within = [], [], 0
    for name in LOADS if ran else ():
        rows = []
        for cluster, loads in ran.items():
            for other, answer in loads[name].answers.items():
                which, measured_s = f"{_named(cluster)} -> {_named(other)}", ran[other][name].p95_s
                if answer["prediction"] is None:
                    failed.append(f"{name}, {which}: {answer['text']}")
                    continue
                p95 = answer["prediction"]["p95_s"]
                misses.append(abs(off := p95["likely"] / measured_s - 1))
                within += p95["low"] <= measured_s <= p95["high"]
                text = f"{p95['likely']:.3f} s ({p95['low']:.3f} to {p95['high']:.3f}), measured {measured_s:.3f} s"
                rows.append((which, f"{text}: {off:+.1%}; what happened: {answer['off']:+.1%}"))
                if abs(off) > BASELINE_ERROR_MAX:
                    failed.append(f"{name}, {which}: {off:+.1%}")
        print_table(f"p95 of {name}, nodes x slots: recorded -> predicted", rows)
    if misses:
        off = f"{statistics.median(misses):.1%} in the median, {max(misses):.1%} at the most"
        print_table("all", [("off", off), ("within their range", f"{within} of {len(misses)}")])
    if executions:
        took_s, answer = await _time_of_many(executions)
        print_table(
            f"a what-if of {executions:,} executions", [("took", f"{took_s:.1f} s"), ("says", answer["text"])]
        )
        if took_s > WHAT_IF_S_MAX or answer["prediction"] is None:
            failed.append(f"{executions:,} executions took {took_s:.1f} s: {answer['text']}")
    return failed


def main(argv: list[str]) -> int:
    """Return 1 if a prediction is inaccurate, missing, or too slow."""
    parser = argparse.ArgumentParser(
        "python -m benchmarks.optimizer what-if",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seconds", type=float, default=8.0, help="of each load; 0: none")
    parser.add_argument("--executions", type=int, default=10_000, help="whose what-if is timed; 0: none")
    chosen = parser.parse_args(argv)
    print_table("machine", list(machine().items()))
    failed = uvloop.run(_measure(chosen.seconds, chosen.executions))
    print("\n".join(failed) or f"every p95 is within {BASELINE_ERROR_MAX:.0%} of the measured one")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
