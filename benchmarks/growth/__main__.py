"""Measures how cost grows with size: `python -m benchmarks.growth [WHAT …] [--quick]`.

It measures the missing points one size at a time and saves each to a JSON file at once, so an interrupted run can
resume. It then plots each measurement, fits a power law, and flags worse than linear growth.

    python -m benchmarks.growth                       everything: an hour on two idle cores
    python -m benchmarks.growth live fan-out --quick  a selection, without the largest sizes
    python -m benchmarks.growth history --again       ignore the saved results
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import uvloop

from benchmarks.growth.fit import TOLERATED, power_law
from benchmarks.growth.plot import log_plot
from benchmarks.growth.points import GROWTHS, Figures
from benchmarks.harness.report import machine, write_json

_FILE: Final = Path("benchmarks/growth/measured.json")
_PLOTS: Final = Path("docs/assets/growth")
_POINT_S_MAX: Final = 1800.0

Measured = dict[str, dict[str, Any]]
"""Maps a measurement's name to `{"sizes": {size: Figures}, "machine": …, "on": date}`."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "what", nargs="*", metavar="WHAT", help=f"of {', '.join(GROWTHS)}; all of them if none is named"
    )
    parser.add_argument("--quick", action="store_true", help="without the largest sizes")
    parser.add_argument("--again", action="store_true", help="measure also what the file has")
    parser.add_argument("--file", type=Path, default=_FILE)
    parser.add_argument("--plots", type=Path, default=_PLOTS, help="a directory")
    parser.add_argument("--point", type=int, nargs="+", help=argparse.SUPPRESS)  # used for child processes
    chosen = parser.parse_args()
    if unknown := set(chosen.what) - set(GROWTHS):
        parser.error(f"{', '.join(sorted(unknown))}: there are {', '.join(GROWTHS)}")
    if chosen.point:
        uvloop.run(_measure(chosen.what[0], chosen.point))
        return
    measured: Measured = json.loads(chosen.file.read_text()) if chosen.file.exists() else {}
    for what in chosen.what or GROWTHS:
        if chosen.again:
            measured.pop(what, None)
        for size, figures in _missing(what, measured, quick=chosen.quick):
            found = measured.setdefault(what, {"sizes": {}})
            found["sizes"][str(size)] = figures
            found |= {"on": datetime.now(UTC).date().isoformat(), "machine": machine()}
            write_json(chosen.file, measured)
        _report(what, measured, chosen.plots)


async def _measure(what: str, sizes: Sequence[int]) -> None:
    async for size, figures in GROWTHS[what].measure(sizes):
        print(json.dumps([size, figures]), flush=True)


def _missing(what: str, measured: Measured, *, quick: bool) -> Iterator[tuple[int, Figures]]:
    growth = GROWTHS[what]
    known = measured.get(what, {}).get("sizes", {})
    sizes = [s for s in growth.sizes if str(s) not in known and not (quick and s in growth.slow)]
    for group in [[size] for size in sizes] if growth.apart else [sizes] if sizes else []:
        command = [sys.executable, "-m", "benchmarks.growth", what, "--point", *map(str, group)]
        try:
            done = subprocess.run(
                command, stdout=subprocess.PIPE, text=True, timeout=_POINT_S_MAX * len(group)
            )
        except subprocess.TimeoutExpired:
            print(f"{what} {group}: not within {_POINT_S_MAX * len(group):.0f} s", file=sys.stderr)
            continue
        yield from map(json.loads, done.stdout.splitlines())
        if done.returncode:
            print(f"{what} {group}: failed with status {done.returncode}", file=sys.stderr)


def _report(what: str, measured: Measured, plots: Path) -> None:
    growth, sizes = GROWTHS[what], measured.get(what, {}).get("sizes", {})
    print(f"\n{growth.title}, by {growth.axis}")
    for group, linear in (("total", 1.0), ("one", 0.0)):
        lines: dict[str, dict[float, float]] = {}
        for size, figures in sizes.items():
            for name, value in figures[group].items():
                lines.setdefault(name, {})[int(size)] = value
        for name, line in lines.items():
            law = power_law(line)
            worse = law is not None and law.exponent > linear + TOLERATED
            shown = "  ".join(f"{line[size]:.3g}" for size in sorted(line))
            print(f"  {name:<46} {shown:<46} {law or ''}{'  GROWS' if worse else ''}")
        if lines:
            plots.mkdir(parents=True, exist_ok=True)
            title = f"{growth.title}: {'all together' if group == 'total' else 'one thing beside them'}"
            (plots / f"{what}-{group}.svg").write_text(log_plot(title, growth.axis, lines))


if __name__ == "__main__":
    main()
