"""Resources and cost beside the last release that has none, and after it."""

from __future__ import annotations

import subprocess
import sys

import pytest

from node.coordinator.state.levels import COST_LEVEL
from tests.cluster_load import Load, check_engines
from tests.cluster_process import Cluster
from tests.node_process import ROOT, NodeProcess, run_cli
from tests.process.test_upgrade import (
    LONG_RUN,
    OPTIONS,
    VERSIONS,
    WHEELS,
    first_and_newest,
    hand_over,
    level,
    order,
    upgrade,
    version,
)
from tests.process.test_upgrade import release as release
from tests.waiting import eventually
from thaiyyal.errors import ApiError

pytestmark = pytest.mark.timeout(180)

WITHOUT = WHEELS[VERSIONS.index("0.15.0")]
STEP = {"id": "sum", "type": "expression", "data": {"expression": "1 + 1"}}
SIZED = {"language": 2, "nodes": [STEP | {"policy": {"resources": {"cpu": 0.5, "memory": "256MiB"}}}]}
WAITS = {
    "language": 2,
    "nodes": [{"id": "go", "type": "wait_signal", "data": {"name": "go"}}, STEP],
    "edges": [{"source": "go", "target": "sum"}],
}
SET_PRICES = ("cost", "prices", "set", str(ROOT / "examples/prices.toml"))
NEED_THE_LEVEL = (
    ("cost",),
    SET_PRICES,
    ("cost", "export"),
    ("cost", "sizes"),
    ("cost", "sizes", "--nodes"),
    ("cost", "budget", "default", "--month", "1"),
    ("access", "quota", "default", "--cpu", "4"),
)


def check_commands_say_what_to_do(node):
    for line in NEED_THE_LEVEL:
        done = run_cli(*line, node=node, timeout_s=20)
        assert done.returncode == 4, (line, done.stdout, done.stderr)
        assert f"feature level {COST_LEVEL}" in done.stderr, line
        assert "upgrade the nodes" in done.stderr, line


def check_resources_are_refused(client, said):
    with pytest.raises(ApiError, match=said):
        client.start(SIZED)
    with pytest.raises(ApiError, match=said):
        client.register_workflow(SIZED, workflow_id="sized")


def check_earlier_commands_work(release, node):
    def earlier(*line):
        like = release.run(NodeProcess(node.data_dir))
        command = [sys.executable, "-m", "cli.main", *line, "--node", node.address]
        done = subprocess.run(command, cwd=like.cwd, env=like.env, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert run_cli("access", "quota", "default", "--cpu", "4", node=node).returncode == 0
    earlier("access", "quota", "default", "--none")
    assert '"millicpu_max": 4000' in run_cli("access", "quota", "--json", node=node).stdout
    assert "completed" in earlier("run", "--id", "sized")
    assert "sized" in earlier("usage")
    assert len(earlier("members").splitlines()) == 3


@pytest.mark.parametrize("release", [WITHOUT], ids=version, indirect=True)
def test_under_an_earlier_leader_the_commands_are_refused_with_what_to_do(tmp_path, release):
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name, with_code in (("v0", release.run), ("w0", upgrade)):
            with_code(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=1, up=2)
        check_commands_say_what_to_do(cluster.nodes["w0"])
    finally:
        cluster.close()


@LONG_RUN
@pytest.mark.parametrize("release", [WITHOUT], ids=version, indirect=True)
def test_cost_waits_for_the_last_node_and_earlier_work_usage_and_commands_go_on(tmp_path, release):
    cluster = Cluster(tmp_path, options=OPTIONS)

    def renew(node):
        assert node.stop() == 0
        upgrade(node).start()
        cluster.wait_formed(voters=3, up=3)
        hand_over(cluster, "v0")

    try:
        for name, with_code in (("v0", release.run), ("v1", release.run), ("v2", upgrade)):
            with_code(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        leader, last, new = cluster.nodes.values()
        with new.client() as client:
            client.register_workflow({"language": 2, "nodes": [STEP]}, workflow_id="before")
            client.register_workflow(WAITS, workflow_id="across")
            client.run(workflow_id="before")
            waiting = client.start(workflow_id="across").id
            [used] = client.usage(workflow="before")["usage"]
            check_resources_are_refused(client, "policy.resources: unknown field")  # by the earlier leader

            with Load(cluster, order, executions=1_000_000, clients=1, batch=2, pause_s=0.2) as load:
                renew(leader)
                check_commands_say_what_to_do(new)
                check_resources_are_refused(client, f"feature level {COST_LEVEL}")
                renew(last)
                eventually(lambda: level(new)[0] >= COST_LEVEL, what="the level")
                load.stop()
                assert all(view.final_output == 2 * n + 1 for n, view in load.finish().items())

            eventually(lambda: run_cli(*SET_PRICES, node=new).returncode == 0, what="prices")
            client.signal(waiting, "go")
            assert client.wait(waiting, timeout_s=30).final_output == 2
            client.register_workflow(SIZED, workflow_id="sized")
            assert client.run(workflow_id="sized").final_output == 2
            assert client.usage(workflow="before")["usage"] == [used]
            by_workflow, by_step = (
                client.cost.report(by=by, tenant="default") for by in ("workflow", "step")
            )
            named = {line["workflow_id"] for line in by_workflow["lines"]}
            assert ("sized" in named, "before" in named) == (True, False)
            assert sum(line["amount"] for line in by_step["lines"]) == by_step["total"]["amount"] > 0
        check_earlier_commands_work(release, new)
        check_engines(cluster)
    finally:
        cluster.close()


@pytest.mark.parametrize(
    "release", first_and_newest(WHEELS[WHEELS.index(WITHOUT) + 1 :]), ids=version, indirect=True
)
def test_prices_what_was_occupied_and_a_budget_that_holds_open(tmp_path, release):
    def spent():
        return float(node.request("GET", "/v1/cost?workflow=sized")["total"]["amount"])

    node = release.run(NodeProcess(tmp_path / "data", *OPTIONS)).start()
    try:
        with node.client() as client:
            eventually(lambda: client.register_workflow(SIZED, workflow_id="sized"), what="the level")
            node.request("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": [{"per_hour": "3600"}]})
            client.run(workflow_id="sized")
            node.request("PUT", "/v1/cost/budgets/default:month", {"amount": "0.000001"})
            held, before = client.start(workflow_id="sized").id, spent()
        node.kill()
        upgrade(node).start()
        assert spent() == pytest.approx(before, rel=0.01)
        assert before > 0
        with node.client() as client:
            assert "the budget default:month is used up" in client.why(held)["text"]
            node.request("DELETE", "/v1/cost/budgets/default:month")
            assert client.wait(held).status == "completed"
    finally:
        node.kill()
