"""What counting occupied time costs steps without `resources`: W1, against the last release that counts none.

    python -m benchmarks.counting [--pairs 8] [--rounds 40]

Both nodes run at once and get the load in turn; a pair's figure is the median of neighbouring bursts. Equal processes
differ by some percent, so there are several pairs. The keepers of analytics stand still: they work in few of the
bursts.
"""

from __future__ import annotations

import argparse
import contextlib
import tempfile
import time
import zipfile
from pathlib import Path
from statistics import mean, median, stdev
from typing import Final

import uvloop

from benchmarks.analytics import keeper_of, loaded, standing_still, wait_taken
from benchmarks.cost import Variant
from benchmarks.nodes_from import ROOT
from benchmarks.report import machine, print_table
from benchmarks.workloads import one_task

WITHOUT: Final = "0.15.0"
BURST: Final = 1000


async def pair(trees: list[Path], rounds: int) -> tuple[float, float]:
    """(rate, processor time of the node), here against there."""
    workload = one_task(2)
    variants = {tree == ROOT: Variant(tree) for tree in trees}
    took: dict[bool, list[float]] = {True: [], False: []}
    async with contextlib.AsyncExitStack() as stack:
        nodes = {tree == ROOT: await stack.enter_async_context(loaded(tree, workload)) for tree in trees}
        for node in nodes.values():
            await wait_taken(node)
            stack.enter_context(standing_still(keeper_of(node)))
        for _ in range(rounds):
            for is_here, node in nodes.items():
                began = time.monotonic()
                await variants[is_here].burst(node, workload, BURST)
                took[is_here].append(time.monotonic() - began)
    costs = zip(variants[True].costs, variants[False].costs, strict=True)
    rate = median(there / here for here, there in zip(took[True], took[False], strict=True))
    return rate, median(sum(here) / sum(there) for here, there in costs)


def _told(ratios: tuple[float, ...]) -> str:
    doubt = 2 * stdev(ratios) / len(ratios) ** 0.5
    return f"{mean(ratios):.3f} ± {doubt:.3f}; pairs: {', '.join(f'{each:.3f}' for each in ratios)}"


async def main(chosen: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory() as folder:
        [wheel] = (ROOT / "tests" / "data" / "releases").glob(f"*-{WITHOUT}-*.whl")
        with zipfile.ZipFile(wheel) as files:
            files.extractall(folder)
        (Path(folder) / "benchmarks").symlink_to(ROOT / "benchmarks")
        trees = [ROOT, Path(folder)]
        pairs = [await pair(trees[:: 1 if at % 2 else -1], chosen.rounds) for at in range(chosen.pairs)]
    rates, costs = zip(*pairs, strict=True)
    rows = [("processor time of the node", _told(costs)), ("machine", machine()), ("rate", _told(rates))]
    print_table(f"W1 against {WITHOUT}", rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--pairs", type=int, default=8, choices=range(2, 100), metavar="N")
    parser.add_argument("--rounds", type=int, default=40, help=f"bursts of {BURST} for each node")
    uvloop.run(main(parser.parse_args()))
