"""Compares our CSV reading and writing with Python's `csv` module.

    python -m benchmarks.features.csv_tables [--megabytes N] [--rounds N] [--json FILE]

Both read the same text into dicts, taking turns in one process, and the best round of each counts. `csv` returns only
strings, while `parse` also detects the delimiter, the header, and numeric columns. The target is at most 1.5 times the
time of `csv`. Memory is the peak growth of a separate process for each reader.
"""

from __future__ import annotations

import argparse
import csv
import gc
import io
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.report import machine, print_table, write_json
from node.language.v2.formats.csv_reading import read_csv
from node.language.v2.formats.csv_writing import write_table
from node.language.v2.formats.tables import TableOptions

RATIO_AIM: Final = 1.5
KINDS: Final = ("plain", "quoted", "numbers")
_COUNTRIES: Final = ("TH", "DE", "US")
_NOTES: Final = {
    "plain": ("", "as before", "fragile and heavy"),
    "quoted": ("", "as before", '"big, ""heavy"""'),
}


def sample(kind: str, size: int) -> str:
    """Return ten-column CSV: orders without quotes, orders with quotes in a third of the lines, or only numbers."""
    return numbers(size) if kind == "numbers" else orders(kind, size)


def numbers(size: int) -> str:
    rng, lines, left = random.Random(1), ["id,qty,price,latitude,total,weight,a,b,c,d"], size
    while left > 0:
        line = (
            f"{100000 + len(lines)},{rng.randrange(100)},{rng.randrange(99999) / 100:.2f},{rng.random() * 90:.6f},"
            f"{rng.randrange(10**7)},{rng.random():.3f},{rng.randrange(1000)},{rng.randrange(10)},"
            f"-{rng.randrange(1, 1000)},{rng.randrange(10**5) / 10}"
        )
        lines.append(line)
        left -= len(line) + 1
    return "\n".join(lines)


def orders(kind: str, size: int) -> str:
    rng, lines, left = random.Random(1), ["id,sku,name,qty,price,day,email,paid,country,note"], size
    while left > 0:
        number = len(lines)
        line = (
            f"{100000 + number},A-{rng.randrange(99999):05d},Customer {rng.randrange(10**6)},{rng.randrange(100)},"
            f"{rng.randrange(99999) / 100:.2f},2026-01-{rng.randrange(10, 31)},user{number}@example.com,"
            f"{'true' if number % 3 else 'false'},{rng.choice(_COUNTRIES)},{rng.choice(_NOTES[kind])}"
        )
        lines.append(line)
        left -= len(line) + 1
    return "\n".join(lines)


def by_csv(text: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(text, newline="")))


def by_parse(text: str) -> list[dict[str, Any]]:
    return read_csv(text, TableOptions())


READERS: Final[dict[str, Callable[[str], list[Any]]]] = {"csv": by_csv, "parse": by_parse}


def seconds(call: Callable[[], object]) -> float:
    gc.collect()
    started = time.process_time()
    call()
    return time.process_time() - started


def measure(kind: str, size: int, rounds: int) -> dict[str, float]:
    text = sample(kind, size)
    took: dict[str, list[float]] = {name: [] for name in (*READERS, "rows", "csv writes", "format")}
    for _ in range(rounds):
        for name, read in READERS.items():
            took[name].append(seconds(partial(read, text)))
        took["rows"].append(seconds(lambda: list(csv.reader(io.StringIO(text, newline="")))))
    table = by_parse(text[: text.index("\n", size // 4)])
    names = list(table[0])
    for _ in range(rounds):
        writer = csv.DictWriter(io.StringIO(), names)
        took["csv writes"].append(seconds(partial(writer.writerows, table)))
        write = partial(write_table, table, names, delimiter=",", header=True, guard_formulas=True)
        took["format"].append(seconds(write))
    best = {name: min(times) for name, times in took.items()}
    return {
        "csv_s": round(best["csv"], 2),
        "parse_s": round(best["parse"], 2),
        "ratio": round(best["parse"] / best["csv"], 2),
        "ratio_to_bare_rows": round(best["parse"] / best["rows"], 2),
        "ratio_of_writing": round(best["format"] / best["csv writes"], 2),
        **{f"{name}_mib": memory_mib(kind, size, name) for name in READERS},
    }


def memory_mib(kind: str, size: int, reader: str) -> int:
    """Measure a reader's peak memory in a separate process, because Python rarely returns memory to the OS."""
    command = [
        sys.executable,
        "-m",
        "benchmarks.features.csv_tables",
        "--grow",
        kind,
        reader,
        "--megabytes",
        str(size / 1e6),
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=True, cwd=Path(__file__).parents[2])
    return int(done.stdout)


def grow(kind: str, reader: str, size: int) -> int:
    text = sample(kind, size)
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak RSS
    before = _status_kib("VmRSS")
    READERS[reader](text)
    return (_status_kib("VmHWM") - before) // 1024


def _status_kib(name: str) -> int:
    found = re.search(rf"{name}:\s+([0-9]+) kB", Path("/proc/self/status").read_text())
    assert found is not None
    return int(found[1])


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.csv_tables", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--megabytes", type=float, default=100)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--json", type=Path)
    parser.add_argument("--grow", nargs=2, metavar=("KIND", "READER"), help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    size = int(arguments.megabytes * 1e6)
    if arguments.grow:
        print(grow(*arguments.grow, size))
        return 0
    report: dict[str, Any] = {"machine": machine(), "megabytes": arguments.megabytes}
    for kind in KINDS:
        report[kind] = measure(kind, size, arguments.rounds)
        print_table(f"{kind}, {arguments.megabytes:g} MB", list(report[kind].items()))
    if arguments.json:
        write_json(arguments.json, report)
    return int(any(report[kind]["ratio"] > RATIO_AIM for kind in KINDS))


if __name__ == "__main__":
    sys.exit(main())
