"""Measures the overhead of occupied-time accounting for steps without `resources`.

    python -m benchmarks.features.usage_accounting [--pairs 8] [--rounds 40]

W1 is compared with the last release that has no such accounting. `benchmarks/harness/paired_comparison.py` describes
the method.
"""

from __future__ import annotations

import argparse
from typing import Final

import uvloop

from benchmarks.harness.paired_comparison import Bursts, compare_with_release, format_ratios
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import one_task

BASELINE_RELEASE: Final = "65346d0"
BURST: Final = 1000


async def main(chosen: argparse.Namespace) -> None:
    rates, costs = await compare_with_release(
        BASELINE_RELEASE, Bursts(one_task(2), BURST), chosen.pairs, chosen.rounds
    )
    rows = [
        ("processor time of the node", format_ratios(costs)),
        ("machine", machine()),
        ("rate", format_ratios(rates)),
    ]
    print_table(f"W1 against {BASELINE_RELEASE}", rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--pairs", type=int, default=8, choices=range(2, 100), metavar="N")
    parser.add_argument("--rounds", type=int, default=40, help=f"bursts of {BURST} for each node")
    uvloop.run(main(parser.parse_args()))
