"""Times the edit-and-test cycle: saving a file under `dev`, running tests, and validating a file.

The rows for `dev` leave out its wait for the next scan, which is 0.15 to 0.3 s in a project of any size.
"""

from __future__ import annotations

import asyncio
import resource
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from time import perf_counter
from typing import Final

from benchmarks.harness.node_source import ROOT
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.wide.row import Row, shortest_s
from cli.project.layout import Project
from cli.server.dev_project import ProjectWatcher
from pytest_thaiyyal import Workflows
from thaiyyal.client import Client

FEW: Final = 10
MANY: Final = 200
_BASELINE: Final = f"{FEW} workflows"

_STEPS: Final = """from thaiyyal import step_type


@step_type("{name}.total", effect="pure")
def total(*, prices: list[float]) -> float:
    return sum(prices)  # Edit {edit}
"""
_WORKFLOW: Final = """language: 2
inputs:
  prices: {{type: array, default: [10, 2.5]}}
nodes:
  - id: total
    type: {step}
    data:
      {data}
  - id: receipt
    type: set
    data:
      values: {{message: "Your total is {{{{ input }}}}", edit: {edit}}}
edges:
  - {{source: total, target: receipt}}
"""


def _save_steps(project: Project, edit: int) -> None:
    name = project.root.name
    (project.steps / f"{name}.py").write_text(_STEPS.format(name=name, edit=edit))


def _save_workflow(project: Project, edit: int, number: int = 0) -> None:
    text = _WORKFLOW.format(
        step=f"{project.root.name}.total", data='prices: "{{ inputs.prices }}"', edit=edit
    )
    (project.workflows / f"order-{number}.yaml").write_text(text)


def _create_project(parent: Path, size: int) -> Project:
    """Create a project whose workflows all use its one Python step."""
    project = Project(parent / f"shop{size}")
    project.workflows.mkdir(parents=True)
    project.steps.mkdir()
    project.config.write_text(f'name = "{project.root.name}"\n')
    _save_steps(project, 0)
    for number in range(size):
        _save_workflow(project, 0, number)
    return project


async def _save_times(project: Project) -> tuple[float, float]:
    """Return the time that `dev` works after a workflow is saved, and after a step file is saved."""
    lines: list[str] = []

    async def save_s(save: Callable[[Project, int], None], edit: int) -> float:
        lines.clear()
        save(project, edit)
        await watcher.poll()  # The first scan only notices the change.
        started = perf_counter()
        await watcher.poll()
        assert any(line.startswith("order-0@") for line in lines), lines
        return perf_counter() - started

    async with (
        running_nodes(nodes=1, data_parent=None, steps=(), uses_load=True) as node,
        Client(f"{node.host}:{node.port}") as client,
    ):
        watcher = ProjectWatcher(project, client, {}, lines.append)
        await watcher.sync()
        workflow_s = min([await save_s(_save_workflow, edit) for edit in range(1, 9)])
        return workflow_s, min([await save_s(_save_steps, edit) for edit in range(1, 3)])


def _test_s(project: Project) -> float:
    """Return the time that the `workflows` fixture takes for a test that runs one workflow by its ID."""

    def test() -> None:
        workflows = Workflows(project.root)
        workflows.run("order-9")  # Its file is the last of ten, and one of the last of 200.
        workflows.close()

    try:
        return shortest_s(test, repeats=15)
    finally:
        for name in ("steps", f"steps.{project.root.name}"):  # The next project has a `steps` of its own.
            sys.modules.pop(name, None)


def _python_cpu_s(*arguments: str) -> float:
    """Return the least CPU time of several runs of Python."""

    def children_s() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    times = []
    for _ in range(5):
        before = children_s()
        subprocess.run([sys.executable, *arguments], cwd=ROOT, stdout=subprocess.DEVNULL, check=True)
        times.append(children_s() - before)
    return min(times)


def _validate_row(folder: Path) -> Row:
    """Compare `validate` with importing click. The target is a third of the ratio with the whole engine loaded."""
    file = folder / "small.json"
    file.write_text('{"language": 2, "nodes": [{"id": "a", "type": "set", "data": {"values": {"a": 1}}}]}')
    seconds = _python_cpu_s("-m", "cli.main", "validate", str(file))
    return Row(
        "`validate` of one small file",
        "CLI",
        seconds,
        "import click",
        _python_cpu_s("-c", "import click"),
        4.7,
    )


async def rows() -> AsyncIterator[Row]:
    with tempfile.TemporaryDirectory(prefix="thaiyyal-editing-") as scratch:
        yield await asyncio.to_thread(_validate_row, Path(scratch))
        few, many = (_create_project(Path(scratch), size) for size in (FEW, MANY))
        few_s, many_s = await _save_times(few), await _save_times(many)
        for case, seconds, baseline_s in zip(("a workflow", "a step file"), many_s, few_s, strict=True):
            yield Row(f"Saving {case}, {MANY} workflows", "`dev`", seconds, _BASELINE, baseline_s, 1.5)
        many_test_s, few_test_s = [await asyncio.to_thread(_test_s, each) for each in (many, few)]
        yield Row(f"Each further test, {MANY} workflows", "pytest", many_test_s, _BASELINE, few_test_s, 1.5)
