"""Measures the startup time of the single-file executable: the first start, and later ones against the wheel.

    python -m benchmarks.startup_time              builds both into build/single-file first
    python -m benchmarks.startup_time --rounds 20

The wheel is installed with bytecode into a virtual environment of this Python. The two take turns, and the median
difference is reported. The exit status is 1 if a target is missed.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import Final

from benchmarks.harness.node_source import ROOT, VARIABLE, built_file
from benchmarks.harness.report import machine, print_table
from tests.support.nodes.node_process import NodeProcess

FIRST_S_MAX: Final = 10.0
LATER_S_MAX: Final = 0.2
FOLDER: Final = ROOT / "build" / "single-file"


def installed_wheel(folder: Path) -> Path:
    """Install the wheel that was built with the executable, and return the path of its command."""
    wheel = FOLDER / f"thaiyyal_node-{version('thaiyyal-node')}-py3-none-any.whl"
    uv = (sys.executable, "-m", "uv", "--quiet")
    subprocess.run([*uv, "venv", "--python", sys.executable, folder], check=True)
    options = ("--python", folder, "--compile-bytecode", "-c", ROOT / "requirements.lock")
    subprocess.run([*uv, "pip", "install", *options, wheel], check=True)
    return folder / "bin" / "thaiyyal-node"


def until_ready_s(program: Path) -> float:
    """Return the seconds until a new node is ready."""
    with tempfile.TemporaryDirectory() as folder:
        node = NodeProcess(Path(folder) / "data", "--slots", "1")
        node.program, node.cwd = (program,), Path(folder)
        began = perf_counter()
        try:
            node.start()
            return perf_counter() - began
        finally:
            node.stop()


def command_s(program: Path) -> float:
    """Return the seconds that a trivial command takes."""
    began = perf_counter()
    subprocess.run([program, "--version"], check=True, capture_output=True)
    return perf_counter() - began


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    rounds = parser.parse_args().rounds
    file = built_file(FOLDER)
    with tempfile.TemporaryDirectory() as folder:
        wheel = installed_wheel(Path(folder) / "wheel")
        os.environ |= {"THAIYYAL_CACHE": f"{folder}/cache", "THAIYYAL_PACKAGES": f"{folder}/packages"}
        os.environ[VARIABLE] = str(file)
        first_s = until_ready_s(file)
        later = {}
        for name, measure in (("until a node is ready", until_ready_s), ("--version", command_s)):
            pairs = [(measure(file), measure(wheel)) for _ in range(rounds)]
            later[name] = {
                "file_s": median(ours for ours, _ in pairs),
                "wheel_s": median(theirs for _, theirs in pairs),
                "more_s": median(ours - theirs for ours, theirs in pairs),
            }
        rows = [
            ("first start, until a node is ready", {"file_s": first_s}),
            *later.items(),
            ("machine", machine()),
        ]
    print_table("Starts of the single file", rows)
    return 0 if first_s < FIRST_S_MAX and all(each["more_s"] <= LATER_S_MAX for each in later.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
