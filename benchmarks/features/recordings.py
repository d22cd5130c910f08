"""Measures the overhead of recording executions, and the latency of time travel.

    python -m benchmarks.features.recordings speed [--only W1] [--pairs 6] [--rounds 20]
        [--against 6d234d3]
    python -m benchmarks.features.recordings size
    python -m benchmarks.features.recordings moments

The baseline is the last release without recordings. `speed` uses the method of
`benchmarks/harness/paired_comparison.py`.
"""

from __future__ import annotations

import argparse
import contextlib
import sqlite3
import tempfile
import time
from datetime import datetime
from pathlib import Path
from statistics import median
from typing import Any, Final

import uvloop

from benchmarks.features.analytics import call_api, warmed_up_node
from benchmarks.harness.node_source import ROOT, release_checkout
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.paired_comparison import Bursts, compare_with_release, format_ratios
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import Workload, effectful_chain, fan_out, one_task, waiting

Rows = list[tuple[str, str]]

BASELINE_RELEASE: Final = "b15771c"
KINDS: Final = {
    "W1": Bursts(one_task(2), 1000),
    "W2": Bursts(effectful_chain(2), 200),
    "W3": Bursts(fan_out(2), 30, in_flight=8),
    "W4": Bursts(waiting(2), 1000),
    "W5": Bursts(one_task(2), 150, in_flight=1),
}
ROUNDS: Final = 3334
"""The number of loop iterations. Each produces three events."""
LOOP: Final = {
    "language": 2,
    "nodes": [
        {"id": "each", "type": "for_each", "data": {"items": "{{ inputs.numbers }}"}},
        {"id": "double", "type": "expression", "data": {"expression": "{total: item * 2}"}},
    ],
    "edges": [{"source": "each", "sourceHandle": "item", "target": "double"}],
}


async def speed(chosen: argparse.Namespace) -> Rows:
    rows = []
    for name in chosen.only or KINDS:
        rates, costs = await compare_with_release(chosen.against, KINDS[name], chosen.pairs, chosen.rounds)
        rows += [
            (f"{name}: processor time of the node", format_ratios(costs)),
            (f"{name}: rate", format_ratios(rates)),
        ]
    return rows


async def size(chosen: argparse.Namespace) -> Rows:
    rows = []
    with release_checkout(BASELINE_RELEASE) as before:
        for name, count in (("W2", 5_000), ("W1", 30_000)):
            there, here = [
                await _history(tree, KINDS[name].workload, count) / count for tree in (before, ROOT)
            ]
            rows.append(
                (
                    f"{name}: history.db",
                    f"{here / there:.2f}: {here:.0f} against {there:.0f} bytes an execution",
                )
            )
    return rows


async def _history(tree: Path, workload: Workload, count: int) -> int:
    """Return the size of the used pages of history.db, excluding the audit log, which later moves to segments."""
    with tempfile.TemporaryDirectory() as folder:
        async with warmed_up_node(tree, workload, Path(folder), warm_up=count):
            with contextlib.closing(sqlite3.connect(next(Path(folder).glob("*/*/history.db")))) as history:
                while history.execute("SELECT count(*) FROM executions").fetchone()[0] < count:
                    time.sleep(0.2)
                used = "SELECT sum(pgsize) FROM dbstat JOIN sqlite_master USING (name) WHERE tbl_name NOT LIKE 'audit%'"
                return int(history.execute(used).fetchone()[0])


async def _timed(node: Node, path: str, body: object = None) -> tuple[float, Any]:
    began = time.monotonic()
    answer = await call_api(node, path, body)
    assert "code" not in answer, answer
    return time.monotonic() - began, answer


async def moments(chosen: argparse.Namespace) -> Rows:
    async with running_nodes(nodes=1, data_parent=None) as node:
        start = {"workflow": LOOP, "inputs": {"numbers": [1]}, "wait_s": 60}
        await _timed(node, "/v1/executions", start)  # warm-up: compiles the plan and starts a runner
        _, ended = await _timed(node, "/v1/executions", start | {"inputs": {"numbers": list(range(ROUNDS))}})
        began, finished = [datetime.fromisoformat(ended[name]) for name in ("started_at", "finished_at")]
        ran_s, at = (finished - began).total_seconds(), f"/v1/executions/{ended['id']}"
        opened_s, last = await _timed(node, f"{at}/at/last")
        back_s = [(await _timed(node, f"{at}/at/{last['at'] - step}"))[0] for step in range(1, 400)]
        first = {"expression": f"node.double.total >= {2 * (ROUNDS - 1)}", "first": True}
        first_s, found = await _timed(node, f"{at}/evaluate", first)
        assert found["at"], found
    return [
        (f"an execution of {last['events']} events", f"{ran_s:.2f} s"),
        ("`first`, which holds in the last round", f"{first_s / ran_s:.2f} of that"),
        ("it opens, with the start of the process", f"{opened_s / ran_s:.2f} of that"),
        (
            "a step back: median; slowest of 399",
            f"{median(back_s) / ran_s:.3f}; {max(back_s) / ran_s:.3f} of that",
        ),
    ]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parts = {part.__name__: part for part in (speed, size, moments)}
    parser.add_argument("part", choices=parts)
    parser.add_argument("--only", action="append", choices=KINDS)
    parser.add_argument("--pairs", type=int, default=6, choices=range(2, 100), metavar="N")
    parser.add_argument("--rounds", type=int, default=20, help="bursts for each node")
    parser.add_argument("--against", default=BASELINE_RELEASE, metavar="RELEASE", help="of `speed`")
    options = parser.parse_args()
    print_table(
        f"Recordings: {options.part}", [("machine", machine()), *uvloop.run(parts[options.part](options))]
    )
