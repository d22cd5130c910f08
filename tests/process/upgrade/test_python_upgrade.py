"""An upgrade from the last release changes Python, so stored code with compiled libraries needs more wheels.

The tests follow "Upgrade Python or change the CPU" in docs/operations/upgrades.md. The jq library comes from PyPI.
"""

from __future__ import annotations

import platform
import subprocess
import sys
from contextlib import chdir
from pathlib import Path

import pytest

from benchmarks.history import RELEASED_PYTHON
from tests.features.project.test_apply import write
from tests.process.upgrade.test_rolling_upgrade import OPTIONS, Release, hand_over, level, upgrade
from tests.process.upgrade.test_rolling_upgrade import release as release
from tests.stored_data import contents
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.support.rigs.classified_data import flow, step
from tests.support.samples.wheels import make_wheel
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.timeout(480)

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
STEPS = """
import rates
from thaiyyal import step_type

@step_type("build", effect="read")
def build() -> str:
    return rates.BUILD
"""
CODE = """
from steps.builds import build
from thaiyyal import workflow

@workflow("code")
async def code(ctx) -> list[str]:
    before = await ctx.call(build)
    await ctx.signal("go")
    return [before, await ctx.call(build)]
"""
WAIT = step("go", "wait_signal", name="go")
GRAPH = flow(WAIT, step("then", "build"), edges="go.received>then")
WITH_JQ = flow(WAIT, step("then", "jq.run", program="1 + 1"), edges="go.received>then")
RESULTS = {"code": [RELEASED_PYTHON, PYTHON], "graph": PYTHON, "jq": 2}


def command(node: NodeProcess, *arguments: str | Path) -> None:
    """Run a command with the CLI of the node's own release."""
    env = node.env | {"UV_FIND_LINKS": str(node.data_dir.with_name("index"))}
    words = [*node.program, *arguments, "--node", node.address]
    subprocess.run(words, cwd=node.cwd, env=env, timeout=3 * DEADLINE_S, check=True)


def start_work(node: NodeProcess) -> dict[str, str]:
    """Apply a project and add an integration. Return the ID of a waiting execution of each workflow."""
    index, project = node.data_dir.with_name("index"), node.data_dir.with_name("project")
    for python in (RELEASED_PYTHON, PYTHON):
        abi = f"cp{python.replace('.', '')}"
        tag = f"{abi}-{abi}-linux_{platform.machine()}"
        make_wheel(index, "rates", f"BUILD = {python!r}", version="1000", tag=tag, has_steps=False)
    project.mkdir()
    with chdir(project):
        write({"thaiyyal.toml": 'name = "builds"', "requirements.txt": "rates==1000"})
        write({"steps/builds.py": STEPS, "workflows/code.py": CODE, "workflows/graph.json": GRAPH})
    command(node, "apply", project)
    command(node, "integrations", "add", "jq")
    with node.client() as client:
        client.register_workflow(WITH_JQ, workflow_id="jq")
        return {name: contents._start_waiting(client, workflow_id=name) for name in RESULTS}


def add_wheels(node: NodeProcess, integration: str) -> None:
    command(node, "apply", node.data_dir.with_name("project"))
    command(node, "integrations", "add", integration)


def signal(node: NodeProcess, executions: dict[str, str]) -> None:
    with node.client() as client:
        for id in executions.values():
            client.signal(id, "go")


def results(node: NodeProcess, executions: dict[str, str]) -> dict[str, object]:
    with node.client() as client:
        return {name: client.wait(id, timeout_s=DEADLINE_S).final_output for name, id in executions.items()}


def test_executions_on_a_single_node_wait_until_the_wheels_are_added(
    tmp_path: Path, release: Release
) -> None:
    node = release.run(NodeProcess(tmp_path / "data", *OPTIONS)).start()
    try:
        executions = start_work(node)
        assert node.stop() == 0
        signal(upgrade(node).start(), executions)

        def reasons() -> list[list[str]]:
            found = (node.request("GET", f"/v1/executions/{id}/why") for id in executions.values())
            return [[each["code"] for each in why["reasons"]] for why in found]

        eventually(lambda: reasons() == [["no_package"]] * len(executions), what="all wait for wheels")
        add_wheels(node, "jq")
        assert results(node, executions) == RESULTS
    finally:
        node.kill()


@pytest.mark.parametrize("leader", ["v0", "v2"])
def test_the_wheels_are_added_while_the_other_nodes_still_run_the_last_release(
    tmp_path: Path, release: Release, leader: str
) -> None:
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            release.run(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        old, new = cluster.nodes["v0"], cluster.nodes["v2"]
        executions = start_work(old)
        with old.client() as client:
            early = {name: contents._start_waiting(client, workflow_id=name) for name in RESULTS}
        released_level = level(old)[0]

        def restart(node: NodeProcess) -> None:
            assert node.stop() == 0
            upgrade(node).start()
            cluster.wait_formed(voters=3, up=3)

        restart(new)
        hand_over(cluster, leader)
        signal(new, early)  # Only the old nodes can run these.
        assert results(new, early) == {"code": [RELEASED_PYTHON] * 2, "graph": RELEASED_PYTHON, "jq": 2}
        with new.client() as client:
            add_wheels(new, f"jq=={client.packages.get('thaiyyal-jq').version}")
            assert client.get_workflow("code").version == 1
        refused = run_cli("integrations", "add", "jq", node=new)  # The current version needs the new Python.
        assert (refused.returncode, "Upgrade Python" in refused.stderr) == (1, True)
        assert level(new)[0] == released_level
        restart(cluster.nodes["v1"])
        restart(old)
        signal(new, executions)
        assert results(new, executions) == RESULTS
    finally:
        cluster.close()
