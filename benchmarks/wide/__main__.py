"""Prints the rows of all areas, or of the named ones, and exits with 1 if a target is missed.

python -m benchmarks.wide [AREA ...]
"""

from __future__ import annotations

import argparse
import asyncio
import pkgutil
import sys
from importlib import import_module
from pathlib import Path

from benchmarks.wide.row import Row


async def measure(areas: list[str]) -> bool:
    """Print a Markdown table, and return whether all of its rows meet their targets."""
    print("| Case | Interface | Cost | Baseline | Ratio | Target | Growth |\n" + "| --- " * 7 + "|")
    is_met = True
    for area in areas:
        async for row in import_module(f"benchmarks.wide.{area}").rows():
            print(_line(row), flush=True)
            is_met &= row.is_met
    return is_met


def _line(row: Row) -> str:
    cells = [
        row.case if row.is_met else f"**{row.case}**",
        row.interface,
        f"{row.cost * 1000:,.2f} ms" if row.unit == "s" else f"{row.cost:,.0f} {row.unit}",
        row.baseline,
        f"{row.ratio:.2f}",
        "" if row.target is None else f"{row.target:g}",
        "" if row.growth is None else f"{row.growth:.1f}",
    ]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    modules = [each.name for each in pkgutil.iter_modules([str(Path(__file__).parent)])]
    known = [name for name in modules if hasattr(import_module(f"benchmarks.wide.{name}"), "rows")]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("areas", nargs="*", choices=known)
    sys.exit(0 if asyncio.run(measure(parser.parse_args().areas or known)) else 1)


if __name__ == "__main__":
    main()
