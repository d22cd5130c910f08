"""Compares this checkout with a release, to a precision of about one percent.

Both nodes run at once and take turns under load. The result for a pair of nodes is the median ratio of neighbouring
bursts. Several pairs are used, because identical processes differ by a few percent. The analytics ingesters are
suspended, because they would be active in only a few bursts.
"""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from statistics import mean, median, stdev
from typing import NamedTuple

from benchmarks.cost import IN_FLIGHT, Variant
from benchmarks.features.analytics import ingester_pid, suspended, wait_ingested, warmed_up_node
from benchmarks.harness.node_source import ROOT, release_checkout
from benchmarks.harness.workloads import Workload


class Bursts(NamedTuple):
    """The load that each node gets in its turn."""

    workload: Workload
    executions: int
    in_flight: int = IN_FLIGHT


async def compare_with_release(
    version: str, bursts: Bursts, pairs: int, rounds: int
) -> tuple[list[float], list[float]]:
    """Return (rate ratios, CPU time ratios) of this checkout to the release, with one entry per pair."""
    with release_checkout(version) as before:
        found = [await _pair([ROOT, before][:: 1 if at % 2 else -1], bursts, rounds) for at in range(pairs)]
    return [rate for rate, _ in found], [cost for _, cost in found]


async def _pair(trees: list[Path], bursts: Bursts, rounds: int) -> tuple[float, float]:
    variants = {tree == ROOT: Variant(tree) for tree in trees}
    took: dict[bool, list[float]] = {True: [], False: []}
    async with contextlib.AsyncExitStack() as stack:
        nodes = {
            tree == ROOT: await stack.enter_async_context(
                warmed_up_node(tree, bursts.workload, warm_up=bursts.executions)
            )
            for tree in trees
        }
        for node in nodes.values():
            await wait_ingested(node)
            stack.enter_context(suspended(ingester_pid(node)))
        for _ in range(rounds):
            for is_here, node in nodes.items():
                began = time.monotonic()
                await variants[is_here].burst(node, *bursts)
                took[is_here].append(time.monotonic() - began)
    costs = zip(variants[True].costs, variants[False].costs, strict=True)
    rate = median(there / here for here, there in zip(took[True], took[False], strict=True))
    return rate, median(sum(here) / sum(there) for here, there in costs)


def format_ratios(ratios: list[float]) -> str:
    """Format the mean, twice its standard error, and the individual ratios."""
    margin = 2 * stdev(ratios) / len(ratios) ** 0.5
    return f"{mean(ratios):.3f} ± {margin:.3f}; pairs: {', '.join(f'{each:.3f}' for each in ratios)}"
