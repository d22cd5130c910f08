"""This checkout against a release, to a percent.

Both nodes run at once and get the load in turn; a pair's figure is the median of neighbouring bursts. Equal processes
differ by some percent, so there are several pairs. The keepers of analytics stand still: they work in few of the
bursts.
"""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from statistics import mean, median, stdev
from typing import NamedTuple

from benchmarks.analytics import keeper_of, loaded, standing_still, wait_taken
from benchmarks.cost import IN_FLIGHT, Variant
from benchmarks.nodes_from import ROOT, released
from benchmarks.workloads import Workload


class Bursts(NamedTuple):
    """What each node gets when it is its turn."""

    workload: Workload
    executions: int
    in_flight: int = IN_FLIGHT


async def in_pairs(version: str, bursts: Bursts, pairs: int, rounds: int) -> tuple[list[float], list[float]]:
    """(rates, processor times of the node) here against there, one for each pair."""
    with released(version) as before:
        found = [await _pair([ROOT, before][:: 1 if at % 2 else -1], bursts, rounds) for at in range(pairs)]
    return [rate for rate, _ in found], [cost for _, cost in found]


async def _pair(trees: list[Path], bursts: Bursts, rounds: int) -> tuple[float, float]:
    variants = {tree == ROOT: Variant(tree) for tree in trees}
    took: dict[bool, list[float]] = {True: [], False: []}
    async with contextlib.AsyncExitStack() as stack:
        nodes = {
            tree == ROOT: await stack.enter_async_context(
                loaded(tree, bursts.workload, warm_up=bursts.executions)
            )
            for tree in trees
        }
        for node in nodes.values():
            await wait_taken(node)
            stack.enter_context(standing_still(keeper_of(node)))
        for _ in range(rounds):
            for is_here, node in nodes.items():
                began = time.monotonic()
                await variants[is_here].burst(node, *bursts)
                took[is_here].append(time.monotonic() - began)
    costs = zip(variants[True].costs, variants[False].costs, strict=True)
    rate = median(there / here for here, there in zip(took[True], took[False], strict=True))
    return rate, median(sum(here) / sum(there) for here, there in costs)


def told(ratios: list[float]) -> str:
    """The mean, twice its standard error, and each."""
    doubt = 2 * stdev(ratios) / len(ratios) ** 0.5
    return f"{mean(ratios):.3f} ± {doubt:.3f}; pairs: {', '.join(f'{each:.3f}' for each in ratios)}"
