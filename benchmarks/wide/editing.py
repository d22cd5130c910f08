"""Times the edit-and-test cycle: saving a file under `dev`, `apply`, and running tests.

The rows for `dev` leave out its wait for the next scan, which is 0.15 to 0.3 s in a project of any size. Each case
alternates with its baseline, and the shortest run counts.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from time import perf_counter, process_time
from typing import Final

from benchmarks.harness.node_under_test import running_nodes
from benchmarks.wide.row import Row
from benchmarks.wide.startup import CommandRunner
from cli.project.layout import Project
from cli.server.dev_project import ProjectWatcher
from cli.workflows.parsed_files import TIMESTAMP_RESOLUTION_S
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
      values: {{message: "Order {number} costs {{{{ input }}}}", edit: {edit}}}
edges:
  - {{source: total, target: receipt}}
"""


def _save_steps(project: Project, edit: int) -> None:
    name = project.root.name
    (project.steps / f"{name}.py").write_text(_STEPS.format(name=name, edit=edit))


def _save_workflow(project: Project, edit: int, number: int = 0) -> None:
    text = _WORKFLOW.format(
        step=f"{project.root.name}.total", data='prices: "{{ inputs.prices }}"', edit=edit, number=number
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


class _Session:
    """A project, and a node of its own that `dev` has applied it to."""

    def __init__(self, project: Project, client: Client, address: str) -> None:
        self._project, self._address = project, address
        self._lines: list[str] = []
        self._edits = itertools.count(1)
        self.watcher = ProjectWatcher(project, client, {}, self._lines.append)

    async def save_s(self, save: Callable[[Project, int], None]) -> float:
        """Return the time that `dev` works after a file is saved."""
        self._lines.clear()
        save(self._project, next(self._edits))
        await self.watcher.poll()  # The first scan only notices the change.
        started = perf_counter()
        await self.watcher.poll()
        assert any("order-0@" in line for line in self._lines), self._lines
        return perf_counter() - started

    async def apply_s(self, commands: CommandRunner, *, edits: bool) -> float:
        """Return the time of `apply`, with a changed step file if `edits` is set."""
        if edits:
            _save_steps(self._project, next(self._edits))
        started = perf_counter()
        await commands.cpu_s("apply", str(self._project.root), "--node", self._address)
        return perf_counter() - started

    async def test_s(self) -> float:
        """Return the CPU time that the `workflows` fixture takes for a test that runs one workflow by its ID."""
        root = self._project.root

        def test_s() -> float:
            started = process_time()
            workflows = Workflows(root)
            workflows.run("order-9")  # Its file is the last of ten, and one of the last of 200.
            workflows.close()
            return process_time() - started

        try:
            return await asyncio.to_thread(lambda: min(test_s() for _ in range(10)))
        finally:
            for name in ("steps", f"steps.{root.name}"):  # The other project has a `steps` of its own.
                sys.modules.pop(name, None)


@asynccontextmanager
async def _session(project: Project) -> AsyncIterator[_Session]:
    async with (
        running_nodes(nodes=1, data_parent=None, steps=(), uses_load=True) as node,
        Client(address := f"{node.host}:{node.port}") as client,
    ):
        session = _Session(project, client, address)
        await session.watcher.sync()
        yield session


async def _row(
    sessions: Sequence[_Session],
    case: str,
    interface: str,
    measure: Callable[[_Session], Awaitable[float]],
    repeats: int,
    target: float | None = 1.5,
) -> Row:
    times = [[await measure(session) for session in sessions] for _ in range(repeats)]
    few_s, many_s = map(min, zip(*times, strict=True))
    return Row(f"{case}, {MANY} workflows", interface, many_s, _BASELINE, few_s, target)


async def rows() -> AsyncIterator[Row]:
    with tempfile.TemporaryDirectory(prefix="thaiyyal-editing-") as scratch:
        commands = CommandRunner(Path(scratch))
        projects = [_create_project(Path(scratch), size) for size in (FEW, MANY)]
        async with _session(projects[0]) as few, _session(projects[1]) as many:
            await asyncio.sleep(TIMESTAMP_RESOLUTION_S)  # Most files of a real project are older than that.
            row = partial(_row, (few, many))
            yield await row("Saving a workflow", "`dev`", lambda each: each.save_s(_save_workflow), 25)
            yield await row("Saving a step file", "`dev`", lambda each: each.save_s(_save_steps), 5)
            for case, edits in (("`apply` without changes", False), ("`apply` of a step file", True)):
                yield await row(
                    case, "CLI", partial(_Session.apply_s, commands=commands, edits=edits), 3, None
                )
        yield await row("Each further test", "pytest", _Session.test_s, 8)
