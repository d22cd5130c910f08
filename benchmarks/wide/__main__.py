"""Prints the rows of all areas, or of the named ones, and exits with 1 if a target is missed.

python -m benchmarks.wide [AREA ...]
python -m benchmarks.wide --docs      also updates docs/internals/benchmarks.md
"""

from __future__ import annotations

import argparse
import asyncio
import pkgutil
import sys
from importlib import import_module
from pathlib import Path
from typing import Final

from benchmarks.harness.report import machine
from benchmarks.peers.table import format_ratio, replace_in
from benchmarks.wide.row import Row

DOCS: Final = Path("docs/internals/benchmarks.md")
BEGIN: Final = "<!-- python -m benchmarks.wide --docs writes from here -->"


async def measure(areas: list[str]) -> list[Row]:
    """Print a Markdown table, and return its rows."""
    print("| Case | Interface | Cost | Baseline | Ratio | Target | Growth |\n" + "| --- " * 7 + "|")
    rows = []
    for area in areas:
        async for row in import_module(f"benchmarks.wide.{area}").rows():
            print(_line(row), flush=True)
            rows.append(row)
    return rows


def summary(rows: list[Row]) -> str:
    """Return Markdown with the rows that have a target or grow too fast. Only the longest stall is shown."""
    stalls = [row for row in rows if row.case.startswith("Longest stall")]
    shown = [row for row in rows if row not in stalls and (row.target is not None or not row.is_met)]
    commit = machine()["commit"]
    lines = [
        f"These cases have a target or a growth above 13, out of {len(rows)} in one run at commit {commit}.",
        "",
        "| Case | Interface | Baseline | Ratio | Target | Growth |",
        "| --- " * 6 + "|",
    ]
    for row in [*shown, max(stalls, key=lambda row: row.ratio)]:
        ratio = format_ratio(row.ratio, is_met=row.target is None or row.ratio <= row.target)
        lines.append(f"| {' | '.join([row.case, row.interface, row.baseline, ratio, *_limits(row)])} |")
    return "\n".join([*lines, ""])


def _line(row: Row) -> str:
    cells = [
        row.case if row.is_met else f"**{row.case}**",
        row.interface,
        f"{row.cost * 1000:,.2f} ms" if row.unit == "s" else f"{row.cost:,.0f} {row.unit}",
        row.baseline,
        f"{row.ratio:.2f}",
        *_limits(row),
    ]
    return f"| {' | '.join(cells)} |"


def _limits(row: Row) -> list[str]:
    return [
        "" if row.target is None else f"{row.target:g}",
        "" if row.growth is None else f"{row.growth:.1f}",
    ]


def main() -> None:
    modules = [each.name for each in pkgutil.iter_modules([str(Path(__file__).parent)])]
    known = [name for name in modules if hasattr(import_module(f"benchmarks.wide.{name}"), "rows")]
    parser = argparse.ArgumentParser(description=__doc__)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("areas", nargs="*", choices=known)
    choice.add_argument("--docs", action="store_true")
    arguments = parser.parse_args()
    rows = asyncio.run(measure(arguments.areas or known))
    if arguments.docs:
        replace_in(DOCS, summary(rows), BEGIN)
    sys.exit(0 if all(row.is_met for row in rows) else 1)


if __name__ == "__main__":
    main()
