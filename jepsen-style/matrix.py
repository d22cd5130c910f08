#!/usr/bin/env python3
"""Runs each fault separately with all workloads on several cluster sizes, and prints a table of verdicts.

    python jepsen-style/matrix.py --nodes 3,5 --out DIR
    python jepsen-style/matrix.py --regions 2,2,1 --delays 80,150,200 --out DIR

An interrupted run resumes from DIR/cells.jsonl, which has one line per finished cell. `--again` repeats the cells that
failed, and `--table` only prints the results.

One cluster gets the faults in sequence, so that cumulative effects show up too. After a failed cell, the next one gets
a new cluster. The exit status is 0 if all guarantees held, 1 if one did not, and 3 if no cluster could be started.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import traceback
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from lab.cell import Plan, run_cell
from lab.cluster import Cluster, cluster
from lab.faults import FAULTS, GONE, MIX, REGION_FAULTS, STALLS
from lab.network import LabRefused
from lab.nodes import NodeTrouble
from lab.options import add_regions, faults_of, layout_of
from run import workloads_for
from workloads.verdicts import word

STOP: Final = "stop"  # a table row for whether all nodes shut down cleanly at the end
NAMES: Final = (*FAULTS, MIX, *STALLS, *REGION_FAULTS, STOP)
HEAD: Final = (
    "| fault | nodes | seed | operations | starts | served | longest wait | no start accepted for | verdict |\n"
    "| --- | --- | --- | --- | --- | --- | --- | --- | --- |"
)
Row = dict[str, Any]


class Results:
    """The file of finished cells. For a repeated cell, the latest result counts."""

    def __init__(self, path: Path) -> None:
        self._path = path
        lines = path.read_text().splitlines() if path.exists() else []
        self.rows: dict[tuple[int | str, str], Row] = {}  # keyed by (size such as 5 or "2-2-1", fault)
        for row in map(json.loads, lines):
            self.rows[row["nodes"], row["fault"]] = row

    def add(self, row: Row) -> None:
        """Save the row and print it."""
        self.rows[row["nodes"], row["fault"]] = row
        with self._path.open("a") as file:
            file.write(json.dumps(row) + "\n")
        print(line(row), flush=True)
        for name, wrong in row["verdicts"].items():
            for text in wrong[:5]:
                print(f"    {name}: {text}", flush=True)

    def table(self) -> str:
        """Return the results as a Markdown table."""
        rows = sorted(self.rows.values(), key=lambda row: (NAMES.index(row["fault"]), str(row["nodes"])))
        return "\n".join([HEAD, *map(line, rows)])


def has_passed(row: Row) -> bool:
    """Return whether every guarantee held in the cell."""
    return not any(row["verdicts"].values())


def line(row: Row) -> str:
    """Format one cell as a table row."""
    verdict = (
        ", ".join(f"**{name}** {word(wrong)}" for name, wrong in row["verdicts"].items() if wrong) or "held"
    )
    figures = ["", "", "", "", ""]
    if "seconds" in row:
        longest_s = max((gap for gaps in row["gaps"].values() for gap in gaps), default=0.0)
        figures = [
            f"{row['operations']}", f"{row['starts']}", f"{row['served'] / max(row['seconds'], 1):.1%}",
            f"{row['slowest_s']:.1f} s", f"{longest_s:.1f} s",
        ]  # fmt: skip
    return (
        "| "
        + " | ".join([f"`{row['fault']}`", str(row["nodes"]), str(row["seed"]), *figures, verdict])
        + " |"
    )


def one_cell(made: Cluster, directory: Path, name: str, *, size: int | str, seed: int, time_s: float) -> Row:
    """Run one cell and return its row. An error in the harness counts as a failed cell."""
    row: Row = {"fault": name, "nodes": size, "seed": seed}
    try:
        plan = Plan(workloads=workloads_for(made.layout), faults=[name], time_s=time_s, seed=seed)
        outcome = run_cell(made, directory / name, plan)
    except Exception as error:
        traceback.print_exc()
        return row | {"verdicts": {"the run itself": [f"{type(error).__name__}: {error}"[:2000]]}}
    return row | {"verdicts": outcome.verdicts, **outcome.figures}


def run_until_broken(arguments: argparse.Namespace, voters: int, todo: list[str], results: Results) -> None:
    """Run cells from the front of `todo` on one cluster until one fails. Raises `LabRefused` or `NodeTrouble`."""
    layout = arguments.layout
    size = str(layout) if layout else voters
    place = arguments.out / f"{size}-nodes-from-{todo[0]}"
    shutil.rmtree(place, ignore_errors=True)  # left by a run that was interrupted in this cell
    with cluster(
        place,
        voters=voters,
        workers=1,
        faults=[*FAULTS, *STALLS, *(REGION_FAULTS if layout else ())],
        seed=arguments.seed,
        layout=layout,
    ) as made:
        whole = True
        while todo and whole and not made.nodes.gone:
            name = todo.pop(0)
            if name in made.left_out:
                print(f"left out: {name}: {made.left_out[name]}", flush=True)
                continue
            seed = arguments.seed + 10 * NAMES.index(name) + voters
            row = one_cell(made, place, name, size=size, seed=seed, time_s=arguments.time)
            results.add(row)
            whole = has_passed(row)
        if whole:
            row = {"fault": STOP, "nodes": size, "seed": arguments.seed, "verdicts": {"ends": made.stop()}}
            results.add(row)


def main(given: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--nodes", help="sizes of clusters; each has one worker more; default: 3,5")
    add_regions(parser)
    parser.add_argument("--faults", default="all", metavar="NAMES|all")
    parser.add_argument("--time", type=float, default=60.0, metavar="SECONDS", help="of each fault")
    parser.add_argument("--seed", type=int, default=1000)
    parser.add_argument("--out", type=Path, required=True, metavar="DIR")
    parser.add_argument("--again", action="store_true", help="repeat what did not hold")
    parser.add_argument("--table", action="store_true", help="only print what is done")
    arguments = parser.parse_args(given)
    layout = arguments.layout = layout_of(parser, arguments)
    sizes = [str(sum(layout.voters))] if layout else (arguments.nodes or "3,5").split(",")
    if not set(sizes) <= set("1357"):
        parser.error("--nodes: 1, 3, 5 or 7, with commas")
    faults = faults_of(parser, arguments.faults, layout)
    if arguments.faults == "all" and not set(faults).isdisjoint(REGION_FAULTS):
        faults.append(GONE)
    arguments.out.mkdir(parents=True, exist_ok=True)
    results = Results(arguments.out / "cells.jsonl")
    for voters in () if arguments.table else map(int, sizes):
        todo = [
            name
            for name in faults
            if (row := results.rows.get((str(layout) if layout else voters, name))) is None
            or (arguments.again and not has_passed(row))
        ]
        try:
            while todo:
                run_until_broken(arguments, voters, todo, results)
        except (LabRefused, NodeTrouble) as error:
            print(f"no cluster: {error}", file=sys.stderr)
            return 3
    print(results.table())
    return 0 if all(map(has_passed, results.rows.values())) else 1


if __name__ == "__main__":
    sys.exit(main())
