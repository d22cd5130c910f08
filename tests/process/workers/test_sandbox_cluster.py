"""Tests step policies on a voter without a sandbox, and on a worker that has a sandbox but no replica."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.support.rigs.access_broker_rig import one_step, put_rules, run
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.waiting import eventually

pytestmark = needs_sandbox

CONNECT = 'permit (principal, action == Action::"connect", resource == Host::"bank.example:443");'
READS = one_step("pay_out", "tell_secret", name="unset")
"""A workflow that fails with `step_refused` if the policies deny its secret, and with `not_found` otherwise."""
READS["nodes"][0]["policy"]["queue"] = "far"


def secrets_for(workflow: str) -> str:
    return f'permit (principal in Workflow::"{workflow}", action == Action::"secret", resource);'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Yield a cluster whose voter cannot find `bwrap` and does not serve the queue `far`."""
    directory = tmp_path_factory.mktemp("walls")
    options = ("--load", "tests.process.workers.secret_steps", "--slots", "1", "--queues", "default")
    with running_cluster(directory, voters=1, options=options, env={"PATH": str(directory)}) as cluster:
        yield cluster


def worker_of(cluster: Cluster) -> NodeProcess:
    """Return the worker, adding it to the cluster on first use."""
    if "w0" not in cluster.nodes:
        cluster.env = None
        cluster.add("w0", options=("--queues", "default,far"))
        cluster.wait_formed(voters=1, up=2)
    return cluster.nodes["w0"]


def test_a_node_without_a_sandbox_gets_no_python_step_and_the_reason_is_reported(cluster: Cluster) -> None:
    voter, voter_id, python = cluster.nodes["v0"], cluster.ids["v0"], one_step("a", "measure", text="abc")
    lacks = cluster.members()["v0"]["why_no_walls"]
    assert "bwrap" in lacks
    put_rules(voter, CONNECT)
    id = voter.request("POST", "/v1/executions", {"workflow": python})["id"]
    assert run(voter, "plain", one_step("a", "expression", expression="1"))["status"] == "completed"
    [reason] = voter.request("GET", f"/v1/executions/{id}/why")["reasons"]
    assert (reason["code"], reason["detail"]["lacking"]) == ("no_walls", {voter_id: lacks})
    checked = voter.request("POST", "/v1/workflows:validate", {"workflow": python, "cluster": True})
    assert [each["code"] for each in checked["obstacles"]] == ["no_walls"]

    worker_of(cluster)
    assert voter.request("GET", f"/v1/executions/{id}?wait_s=25")["final_output"] == 3
    shown = run_cli("cluster", "members", node=voter)
    assert [line.split("\t")[-2] for line in shown.stdout.splitlines()] == ["no", "yes"]
    assert re.search(rf"{voter_id[:6]}.*\bbwrap\b", shown.stderr)


def test_a_policy_change_reaches_a_running_attempt_on_a_worker_that_gets_no_new_task(
    cluster: Cluster,
) -> None:
    voter, watches = cluster.nodes["v0"], one_step("a", "watch_secret", name="unset")
    watches["nodes"][0]["policy"]["queue"] = "far"
    worker_of(cluster)
    put_rules(voter, secrets_for("inline"))
    path = "/v1/executions/" + voter.request("POST", "/v1/executions", {"workflow": watches})["id"]
    eventually(lambda: "there is none" in str(voter.request("GET", f"{path}/logs")), what="it asks")
    put_rules(voter, secrets_for("payroll"))
    assert (voter.request("GET", f"{path}?wait_s=10")["error"] or {}).get("code") == "step_refused"


def test_a_worker_without_a_replica_applies_each_policy_change_to_its_next_task(cluster: Cluster) -> None:
    voter, worker = cluster.nodes["v0"], worker_of(cluster)

    def tried(**more: Any) -> str:
        body = {"workflow": READS, "step": "pay_out", "wait_s": 25, **more}
        return str(worker.request("POST", "/v1/trials", body)["error"]["code"])

    for text, code in (
        (secrets_for("payroll"), "step_refused"),
        ("", "not_found"),
        (CONNECT + secrets_for("payroll"), "step_refused"),
        (secrets_for("refund"), "not_found"),
    ):
        put_rules(voter, text)
        assert run(voter, "refund", READS)["error"]["code"] == code, text
    assert (tried(), tried(draft_of="refund")) == ("step_refused", "not_found")

    put_rules(voter, "")
    voter.stop()  # It restarts from a state that has no trace of any policy.
    voter.start()
    cluster.wait_formed(voters=1, up=2)
    assert run(voter, "payroll", READS)["error"]["code"] == "not_found"
