"""What counting occupied time costs steps without `resources`: W1, against the last release that counts none.

    python -m benchmarks.counting [--pairs 8] [--rounds 40]

The method is that of `pairs.py`.
"""

from __future__ import annotations

import argparse
from typing import Final

import uvloop

from benchmarks.pairs import Bursts, in_pairs, told
from benchmarks.report import machine, print_table
from benchmarks.workloads import one_task

WITHOUT: Final = "0.15.0"
BURST: Final = 1000


async def main(chosen: argparse.Namespace) -> None:
    rates, costs = await in_pairs(WITHOUT, Bursts(one_task(2), BURST), chosen.pairs, chosen.rounds)
    rows = [("processor time of the node", told(costs)), ("machine", machine()), ("rate", told(rates))]
    print_table(f"W1 against {WITHOUT}", rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--pairs", type=int, default=8, choices=range(2, 100), metavar="N")
    parser.add_argument("--rounds", type=int, default=40, help=f"bursts of {BURST} for each node")
    uvloop.run(main(parser.parse_args()))
