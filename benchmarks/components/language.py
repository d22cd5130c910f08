"""Measures the speed of the workflow language in one process.

    python -m benchmarks.components.language [--seconds S] [--profile NAME] [--json]

Each workflow is timed twice: loaded and run from its payload, and run from a cached plan. The baseline is the original
Go engine (load and run, on one core of a similar machine). The targets are at most 6 times the baseline for load and
run, 3 times for a cached plan, and 2 µs per expression and item.
"""

from __future__ import annotations

import argparse
import cProfile
import itertools
import json
import pstats
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from node.language.expressions import EvalContext, evaluate_condition, evaluate_value
from node.language.loading.loader import load
from node.language.plan import compile_plan
from tests.support.step_driver import run_local

rounds = 5  # the best round counts, because the others include background noise
LOAD_AND_RUN_AIM, CACHED_RUN_AIM = 6.0, 3.0


@dataclass(frozen=True)
class Workload:
    """A workflow and its run time on the original engine."""

    name: str
    payload: dict[str, Any]
    original_us: float


@dataclass(frozen=True)
class Measured:
    name: str
    original_us: float
    load_and_run_us: float
    cached_run_us: float

    @property
    def holds(self) -> bool:
        return (
            self.load_and_run_us <= LOAD_AND_RUN_AIM * self.original_us
            and self.cached_run_us <= CACHED_RUN_AIM * self.original_us
        )


def node(step_id: str, kind: str, **data: Any) -> dict[str, Any]:
    return {"id": step_id, "type": kind, "data": data}


def chain_edges(ids: Sequence[str]) -> list[dict[str, str]]:
    return [{"source": source, "target": target} for source, target in itertools.pairwise(ids)]


def one_node() -> dict[str, Any]:
    return {"nodes": [node("n", "number", value=5)], "edges": []}


def chain_of_ten() -> dict[str, Any]:
    ids = ["n"] + [f"e{number}" for number in range(9)]
    nodes = [node("n", "number", value=5)] + [
        node(step_id, "expression", expression="input + 1") for step_id in ids[1:]
    ]
    return {"nodes": nodes, "edges": chain_edges(ids)}


def filter_map_reduce() -> dict[str, Any]:
    items = json.dumps([{"age": number % 60, "price": number} for number in range(100)])
    nodes = [
        node("text", "text_input", text=items),
        node("rows", "parse", input_type="JSON"),
        node("adults", "filter", condition="item.age > 18"),
        node("list", "expression", expression="input.filtered"),
        node("doubled", "map", expression="item.price * 2"),
        node("numbers", "expression", expression="input.results"),
        node("sum", "reduce", expression="accumulator + item", initial_value=0),
    ]
    return {"nodes": nodes, "edges": chain_edges([entry["id"] for entry in nodes])}


def fan_out_and_join() -> dict[str, Any]:
    middle = [f"m{number}" for number in range(50)]
    nodes = [node("n", "number", value=5)]
    nodes += [node(step_id, "expression", expression="input * 2") for step_id in middle]
    nodes.append(node("join", "join", join_strategy="all"))
    edges = [{"source": "n", "target": step_id} for step_id in middle]
    edges += [{"source": step_id, "target": "join"} for step_id in middle]
    return {"nodes": nodes, "edges": edges}


WORKLOADS = (
    Workload("one node", one_node(), 21),
    Workload("chain of ten", chain_of_ten(), 93),
    Workload("filter/map/reduce over 100", filter_map_reduce(), 390),
    Workload("fan-out to 50 and join", fan_out_and_join(), 549),
)

EXPRESSIONS: tuple[tuple[Callable[[str, EvalContext], Any], str], ...] = (
    (evaluate_condition, "item.age > 18"),
    (evaluate_condition, 'item.age >= 18 && item.name == "Bob"'),
    (evaluate_value, "item.age * 2"),
    (evaluate_value, 'item.age > 18 ? "old" : "young"'),
    (evaluate_value, "item.name.toUpperCase()"),
    (evaluate_value, "sum(item.list) / item.list.length"),
)


def per_call_us(call: Callable[[], object], seconds: float) -> float:
    """Return the microseconds per call in the best round. All rounds together take about `seconds`."""
    call()
    started = time.perf_counter()
    call()
    once = max(time.perf_counter() - started, 1e-7)
    times = max(1, int(seconds / rounds / once))
    best = float("inf")
    for _ in range(rounds):
        started = time.perf_counter()
        for _ in range(times):
            call()
        best = min(best, (time.perf_counter() - started) / times)
    return best * 1e6


def load_and_run(payload: bytes) -> None:
    result = run_local(load(payload))
    assert result.ok, result.error


def measure(workload: Workload, seconds: float) -> Measured:
    payload = json.dumps(workload.payload).encode()
    plan = compile_plan(load(payload))
    assert run_local(plan).ok, run_local(plan).error
    return Measured(
        workload.name,
        workload.original_us,
        per_call_us(lambda: load_and_run(payload), seconds),
        per_call_us(lambda: run_local(plan), seconds),
    )


def print_table(found: Sequence[Measured]) -> None:
    print(f"{'workflow':<28}{'original':>10}{'load + run':>12}{'x':>7}{'kept plan':>12}{'x':>7}")
    for row in found:
        print(
            f"{row.name:<28}{row.original_us:>7.0f} us{row.load_and_run_us:>9.0f} us"
            f"{row.load_and_run_us / row.original_us:>7.1f}{row.cached_run_us:>9.0f} us"
            f"{row.cached_run_us / row.original_us:>7.1f}{'' if row.holds else '  over the aim'}"
        )


def measure_expressions(seconds: float) -> dict[str, float]:
    context = EvalContext({"age": 30.0, "name": "Bob", "list": [1.0, 2.0, 3.0]}, {}, {}, {})
    return {
        text: per_call_us(lambda face=face, text=text: face(text, context), seconds)  # type: ignore[misc]
        for face, text in EXPRESSIONS
    }


def profile(name: str) -> None:
    """Profile loading and running one workload."""
    workload = next(workload for workload in WORKLOADS if name in workload.name)
    payload = json.dumps(workload.payload).encode()
    profiler = cProfile.Profile()
    profiler.enable()
    for _ in range(500):
        load_and_run(payload)
    profiler.disable()
    pstats.Stats(profiler).sort_stats("tottime").print_stats(25)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.components.language", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--seconds", type=float, default=1.0, help="per figure")
    parser.add_argument("--profile", metavar="NAME", help="profile the workload whose name contains this")
    parser.add_argument("--json", action="store_true", help="print JSON")
    arguments = parser.parse_args()
    if arguments.profile:
        profile(arguments.profile)
        return 0
    found = [measure(workload, arguments.seconds) for workload in WORKLOADS]
    expressions = measure_expressions(arguments.seconds)
    if arguments.json:
        print(
            json.dumps({"workflows": [vars(row) for row in found], "expressions_us": expressions}, indent=2)
        )
        return 0
    print_table(found)
    print(f"\n{'expression (compiled once, kept)':<44}{'per evaluation':>15}")
    for text, microseconds in expressions.items():
        print(f"{text:<44}{microseconds:>12.2f} us")
    return 0


if __name__ == "__main__":
    sys.exit(main())
