"""A project that the last release applies: a graph with consecutive pure steps, and a code workflow."""

from __future__ import annotations

import subprocess
from contextlib import chdir
from pathlib import Path

from tests.features.project.test_apply import write
from tests.stored_data import contents
from tests.support.nodes.node_process import NodeProcess
from tests.support.rigs.classified_data import flow, step
from tests.waiting import DEADLINE_S

STEPS = """
from thaiyyal import step_type

@step_type("add", effect="pure")
def add(n: int) -> int:
    return int(n) + 1

@step_type("double", effect="pure")
async def double(n: int) -> int:
    return 2 * int(n)
"""
CODE = """
from steps.sums import add, double
from thaiyyal import workflow

@workflow("code")
async def code(ctx) -> int:
    n = await ctx.call(double, n=await ctx.call(add, n=1))
    n += await ctx.signal("go")
    return await ctx.call(add, n=await ctx.call(double, n=await ctx.call(add, n=n)))
"""
GRAPH = flow(
    step("a", "add", n=1),
    step("b", "double"),
    step("go", "wait_signal", name="go"),
    step("sum", "expression", expression="node.b + node.go.payload"),
    step("c", "add"),
    step("d", "double"),
    step("e", "add"),
    edges="a>b b>go go.received>sum sum>c c>d d>e",
)


def apply(node: NodeProcess, folder: Path) -> None:
    """Apply the project with the CLI of the node's own release."""
    folder.mkdir(exist_ok=True)
    with chdir(folder):
        files = {"steps/sums.py": STEPS, "workflows/code.py": CODE, "workflows/graph.json": GRAPH}
        write({"thaiyyal.toml": 'name = "sums"', **files})
    command = [*node.program, "apply", str(folder), "--node", node.address]
    subprocess.run(command, cwd=node.cwd, env=node.env, timeout=3 * DEADLINE_S, check=True)


def start(node: NodeProcess, *workflows: str) -> list[str]:
    """Start an execution of each workflow, and return their IDs when they wait."""
    with node.client() as client:
        return [contents._start_waiting(client, workflow_id=each) for each in workflows or ("graph", "code")]


def finish(node: NodeProcess, ids: list[str]) -> None:
    with node.client() as client:
        for id in ids:
            client.signal(id, "go", 10)
        for id in ids:
            ended = client.wait(id, timeout_s=DEADLINE_S)
            assert ended.final_output == 31, ended


def register_copy(node: NodeProcess, id: str) -> None:
    """Register the graph again, so that the current leader decides on its segments."""
    with node.client() as client:
        pins = client.get_workflow("graph").payload["packages"]
        client.register_workflow({"packages": pins, **GRAPH}, workflow_id=id)
