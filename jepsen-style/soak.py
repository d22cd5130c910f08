#!/usr/bin/env python3
"""Runs a soak test with all workloads and one random fault per minute on one cluster.

    python jepsen-style/soak.py --minutes 30 --nodes 5 --out DIR
    python jepsen-style/soak.py --minutes 30 --regions 2,2,1 --delays 80,150,200 --out DIR

The cluster is healed and checked after every five-minute stretch. An interrupted run resumes from DIR/stretches.jsonl
with a new cluster.

The summary lists failures with their seeds, the availability seen through the client library, and how long each kind of
fault blocked starts. The exit status is 0 if all guarantees held, 1 if one did not, and 3 if no cluster could be
started.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from lab.availability import table
from lab.cell import Plan, run_cell
from lab.cluster import cluster
from lab.faults import GONE
from lab.network import LabRefused
from lab.nodes import NodeTrouble
from lab.options import add_regions, faults_of, layout_of
from run import workloads_for

STRETCH_S: Final = 300.0


def run_stretches(arguments: argparse.Namespace, done: list[dict[str, Any]]) -> None:
    """Run stretches on one cluster until the time is up or one of them fails."""
    path = arguments.out / "stretches.jsonl"
    place = arguments.out / f"from-{len(done)}"
    with cluster(
        place,
        voters=arguments.nodes,
        workers=1,
        faults=arguments.faults,
        seed=arguments.seed,
        layout=arguments.layout,
    ) as made:
        faults = [name for name in arguments.faults if name not in made.left_out]
        left_s = arguments.minutes * 60 - sum(stretch["time_s"] for stretch in done)
        while left_s > 0:
            seed, time_s = arguments.seed + len(done), min(left_s, STRETCH_S)
            plan = Plan(
                workloads=workloads_for(arguments.layout),
                faults=faults,
                time_s=time_s,
                seed=seed,
                every_s=arguments.every,
            )
            outcome = run_cell(made, place / f"seed{seed}", plan)
            broken = {name: wrong for name, wrong in outcome.verdicts.items() if wrong}
            done.append({"seed": seed, "time_s": time_s, "broken": broken, **outcome.figures})
            with path.open("a") as file:
                file.write(json.dumps(done[-1]) + "\n")
            print(f"seed {seed}: {time_s:g} s, {broken or 'held'}", flush=True)
            if broken:
                return
            left_s -= time_s
        for wrong in made.stop():
            print(wrong)


def summary(done: Sequence[dict[str, Any]]) -> str:
    """Summarize all stretches."""
    gaps: dict[str, list[float]] = defaultdict(list)
    for stretch in done:
        for kind, values in stretch["gaps"].items():
            gaps[kind] += values
    good, seconds = (sum(stretch[name] for stretch in done) for name in ("served", "seconds"))
    minutes = sum(stretch["time_s"] for stretch in done) / 60
    return "\n".join(
        [
            f"{minutes:.0f} minutes, {sum(map(len, gaps.values()))} faults, "
            f"{sum(stretch['starts'] for stretch in done)} starts accepted; "
            f"did not hold: {[stretch['seed'] for stretch in done if stretch['broken']] or 'none'}",
            f"served in {good} of {seconds} seconds ({good / max(seconds, 1):.2%}), "
            f"the slowest time in {max((stretch['slowest_s'] for stretch in done), default=0):.1f} s",
            "no start was accepted for so long:",
            table(gaps),
        ]
    )


def main(given: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--minutes", type=float, default=30.0)
    parser.add_argument("--nodes", type=int, choices=(1, 3, 5, 7), help="that may vote; default: 5")
    add_regions(parser)
    parser.add_argument("--faults", default="all", metavar="NAMES|all")
    parser.add_argument("--every", type=float, default=60.0, metavar="SECONDS", help="from fault to fault")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--out", type=Path, default=Path("soak"))
    arguments = parser.parse_args(given)
    layout = arguments.layout = layout_of(parser, arguments)
    arguments.nodes = sum(layout.voters) if layout else arguments.nodes or 5
    arguments.faults = faults_of(parser, arguments.faults, layout)
    if GONE in arguments.faults:
        parser.error(
            f"--faults {GONE}: a soak goes on with a cluster that is whole; run.py and matrix.py have it"
        )
    arguments.out.mkdir(parents=True, exist_ok=True)
    path = arguments.out / "stretches.jsonl"
    done = [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
    try:
        while sum(stretch["time_s"] for stretch in done) < arguments.minutes * 60:
            run_stretches(arguments, done)
    except (LabRefused, NodeTrouble) as error:
        print(f"no cluster: {error}", file=sys.stderr)
        return 3
    print(summary(done))
    return 1 if any(stretch["broken"] for stretch in done) else 0


if __name__ == "__main__":
    sys.exit(main())
