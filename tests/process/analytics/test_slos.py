"""Tests that an SLO breach starts its alert workflow exactly once, whichever voter dies.

With `THAIYYAL_SOAK=1`, nodes are also killed immediately after they detect the breach.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from typing import Any

import pytest

from node.features.analytics.slos.monitor import EVALUATE_EVERY_S
from node.features.analytics.slos.state import QUIET_S
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually

pytestmark = [pytest.mark.also_in("endurance-cluster"), pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("goals"), voters=3, options=("--slots", "1")) as formed:
        yield formed


def register(cluster: Cluster, id: str, expression: str) -> None:
    step = {"id": "a", "type": "expression", "data": {"expression": expression}}
    with cluster.client() as client:
        client.register_workflow({"language": 2, "nodes": [step], "edges": []}, workflow_id=id)


def create_slo(cluster: Cluster, name: str) -> None:
    register(cluster, name, "1 / inputs.by")
    register(cluster, f"tell-{name}", "inputs.text")
    body = {"within_s": 60, "share": 0.99, "notify": f"tell-{name}"}
    assert not cluster.alive()[0].request("PUT", f"/v1/analytics/goals/{name}", body)["burning"]


def cause_failures(cluster: Cluster, name: str) -> None:
    divide(cluster, name, [1, 1, 0, 0, 0])


def divide(cluster: Cluster, name: str, numbers: list[int]) -> None:
    for by in numbers:
        body = {"workflow_id": name, "wait_s": 30, "inputs": {"by": by}}
        cluster.leader().request("POST", "/v1/executions", body)


def breach_with(field: str, node: NodeProcess, name: str, timeout_s: float = 120.0) -> Any:
    def look() -> Any:
        breach = node.request("GET", f"/v1/analytics/goals/{name}")["breach"]
        return breach and breach[field] and breach

    return eventually(look, timeout_s=timeout_s, every_s=2.0, what=f"a breach of {name} with its {field}")


def started(cluster: Cluster, name: str) -> list[str]:
    found = cluster.leader().request("GET", f"/v1/executions?workflow=tell-{name}")
    return [each["id"] for each in found["executions"]]


def deciders(cluster: Cluster, name: str) -> list[NodeProcess]:
    return [
        node
        for node in cluster.nodes.values()
        for event in node.events()
        if (event.get("event"), event.get("goal")) == ("analytics.goal_burns", name)
    ]


def test_a_breach_detected_before_a_failover_alerts_once(cluster: Cluster) -> None:
    create_slo(cluster, "order")
    leader = cluster.leader()
    # The alert is then still pending when the leader dies.
    leader.request("DELETE", "/v1/workflows/tell-order?force=true")
    cause_failures(cluster, "order")
    other = next(node for node in cluster.alive() if node is not leader)

    def standing() -> bool:
        goal = other.request("GET", "/v1/analytics/goals/order")
        return (goal["burning"], goal["standing"]["met"], goal["standing"]["failed"]) == (True, 2, 3)

    eventually(standing, every_s=1.0, what="a burn, by two that are met and three that failed")
    decided = breach_with("problem", other, "order")
    assert "'tell-order'" in decided["problem"]
    leader.kill()
    register(cluster, "tell-order", "inputs.text")
    told = breach_with("execution_id", other, "order")
    assert told == {**decided, "execution_id": told["execution_id"], "problem": None}
    assert all(breach_with("execution_id", node, "order") == told for node in cluster.alive())
    assert started(cluster, "order") == [told["execution_id"]]
    assert len(deciders(cluster, "order")) == 1


@pytest.mark.slow
def test_killing_the_detecting_node_and_then_all_nodes_loses_and_duplicates_no_alert(
    cluster: Cluster,
) -> None:
    told = {}
    for name in ("first", "second", "third", "fourth"):
        down = [node for node in cluster.nodes.values() if node not in cluster.alive()]
        for node in down:
            node.launch()
        cluster.wait_formed(voters=3, up=3)
        eventually(lambda: create_slo(cluster, name) or True, what="a goal")  # noqa: B023
        cause_failures(cluster, name)
        [decider] = eventually(lambda: deciders(cluster, name), every_s=0.002, what="a burn")  # noqa: B023
        decider.kill()
        if name in ("second", "fourth"):
            for node in cluster.alive():
                node.kill()
            for node in cluster.nodes.values():
                node.launch()
        told[name] = [breach_with("execution_id", cluster.alive()[0], name)["execution_id"]]
    time.sleep(3 * EVALUATE_EVERY_S)  # No further evaluation may start an alert.
    assert {name: started(cluster, name) for name in told} == told


@pytest.mark.skipif(
    not os.environ.get("THAIYYAL_ENDURANCE"), reason="`make soak SHARD=endurance-cluster` runs it"
)
def test_a_breach_ends_after_its_quiet_period_and_the_next_one_alerts_again(cluster: Cluster) -> None:
    worker = cluster.add("w0")  # A worker has neither tables nor a replica.
    create_slo(cluster, "twice")
    cause_failures(cluster, "twice")
    first = breach_with("execution_id", worker, "twice")
    divide(cluster, "twice", [1] * 60)
    assert breach_with("until", worker, "twice", QUIET_S + 120)["since"] == first["since"]
    assert not worker.request("GET", "/v1/analytics/goals/twice")["burning"]
    divide(cluster, "twice", [0] * 20)
    eventually(lambda: len(started(cluster, "twice")) == 2, every_s=1.0, what="another start")
