"""Times short commands, which spend most of their time on imports, against those of the last release.

Both run on this Python, with their bytecode cached, as after an installation. The least CPU time counts.
"""

from __future__ import annotations

import asyncio
import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from benchmarks.harness.node_source import ROOT
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.history import LAST_RELEASE, source_of
from benchmarks.wide.row import Row

_SMALL: Final = '{"language": 2, "nodes": [{"id": "a", "type": "set", "data": {"values": {"a": 1}}}]}'
_WITH_EXPRESSIONS: Final = """language: 2
inputs:
  prices: {type: array, default: [10, 2.5]}
nodes:
  - {id: total, type: expression, data: {expression: "round(sum(inputs.prices))"}}
  - {id: receipt, type: set, data: {values: {message: "Your total is {{ input }}"}}}
edges:
  - {source: total, target: receipt}
"""


class CommandRunner:
    """Runs `thaiyyal-node`, and caches its bytecode in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._environment = {**os.environ, "PYTHONPYCACHEPREFIX": str(folder / "bytecode")}
        self._environment.pop("PYTHONDONTWRITEBYTECODE", None)

    async def cpu_s(self, *arguments: str, checkout: Path = ROOT) -> float:
        """Run a command of a checkout, and return its CPU time."""
        before = _children_s()
        await asyncio.to_thread(
            subprocess.run,
            [sys.executable, "-m", "cli.main", *arguments],
            cwd=checkout,
            env=self._environment,
            capture_output=True,
            check=True,
        )
        return _children_s() - before


def _children_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


async def rows() -> AsyncIterator[Row]:
    checkouts = ROOT, source_of(LAST_RELEASE)

    async def row(case: str, *arguments: str, target: float | None = None) -> Row:
        repeats = range(5 if target is None else 15)
        times = [[await commands.cpu_s(*arguments, checkout=each) for each in checkouts] for _ in repeats]
        now_s, before_s = map(min, zip(*times, strict=True))
        return Row(case, "CLI", now_s, f"release {LAST_RELEASE}", before_s, target)

    with tempfile.TemporaryDirectory(prefix="thaiyyal-startup-") as scratch:
        commands = CommandRunner(Path(scratch))
        small, other = Path(scratch, "small.json"), Path(scratch, "total.yaml")
        small.write_text(_SMALL)
        other.write_text(_WITH_EXPRESSIONS)
        yield await row("`validate` of one small file", "validate", str(small), target=0.33)
        yield await row("`validate` of a YAML file with expressions", "validate", str(other))
        yield await row("`--version`", "--version")
        yield await row("`run --local` of one step", "run", "--local", str(small))
        async with running_nodes(nodes=1, data_parent=None, steps=(), uses_load=True) as node:
            address = f"--node={node.host}:{node.port}"
            await commands.cpu_s("run", str(small), address)
            yield await row("`status`", "status", address)
            yield await row("`executions list`", "executions", "list", address)
