"""Compares the CPU time of a node start, a runner start and three commands with an earlier commit.

    python -m benchmarks.startup_cpu
    python -m benchmarks.startup_cpu --against HEAD~1 --rounds 15

The two versions take turns, after one unmeasured round that compiles their bytecode. Each figure is a median.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import resource
import subprocess
import tempfile
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.harness.node_source import ROOT, program_and_folder
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.report import children_of, machine, print_table, process_use
from benchmarks.history import LAST_RELEASE, generate_client

WORKFLOW: Final = {"nodes": [{"id": "one", "type": "number", "data": {"value": 1}}], "edges": []}


def command_cpu_s(tree: Path, *arguments: str) -> float:
    """Run a command with the workflow on its standard input, and return its CPU time."""
    program, folder = program_and_folder(tree)
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(
        [*program, *arguments],
        cwd=folder,
        input=json.dumps(WORKFLOW).encode(),
        capture_output=True,
        check=True,
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


async def measure(tree: Path) -> dict[str, float]:
    """Return the CPU seconds of each operation, with the code in `tree`."""
    async with running_nodes(nodes=1, data_parent=None, slots="1", tree=tree, steps=()) as node:
        [pid] = node.pids
        costs = {
            "node, until ready": process_use(pid).cpu_s,
            "runner": sum(process_use(child).cpu_s for child in children_of(pid)),
        }
        for words in (["status"], ["run", "-"], ["executions", "list"]):
            costs[words[0]] = command_cpu_s(tree, *words, "--node", f"{node.host}:{node.port}")
        return costs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--against", default=LAST_RELEASE, metavar="COMMIT")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", options.against, ":!tests"], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        generate_client(Path(folder))
        _, *rounds = [
            [asyncio.run(measure(tree)) for tree in (Path(folder), ROOT)] for _ in range(options.rounds + 1)
        ]
    rows = {
        name: {
            "before_ms": median(1000 * before[name] for before, _ in rounds),
            "now_ms": median(1000 * now[name] for _, now in rounds),
            "ratio": median(now[name] / before[name] for before, now in rounds),
        }
        for name in rounds[0][0]
    }
    print_table(f"CPU time against {options.against}", [*rows.items(), ("machine", machine())])


if __name__ == "__main__":
    main()
