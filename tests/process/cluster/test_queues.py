"""Tests task routing by queue and worker labels. A task that no worker can run waits, and the reason is reported."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.nodes.cluster_load import check_engines, check_logs
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.waiting import eventually
from thaiyyal.client import Execution, SyncClient

OPTIONS = ("--slots", "1", "--load", "tests.process.cluster_steps")
pytestmark = pytest.mark.timeout(240)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("queues"), voters=1, options=OPTIONS) as formed:
        formed.add("w0", options=("--queues", "gpu", "--labels", "zone=b"))
        formed.add("w1", options=("--queues", "gpu,default", "--labels", "zone=a,disk=ssd"))
        formed.wait_formed(voters=1, up=3)
        yield formed
        check_engines(formed)
        check_logs(formed)


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> Iterator[SyncClient]:
    with cluster.client() as connected:
        yield connected


def who(count: int = 1, **policy: Any) -> dict[str, Any]:
    """Return a workflow of parallel steps that each report the node that ran them."""
    steps = [
        {"id": f"s{n}", "type": "who", "data": {"seconds": 0.05}, "policy": policy} for n in range(count)
    ]
    return {"language": 2, "nodes": steps, "edges": []}


def ran_on(cluster: Cluster, execution: Execution) -> set[str]:
    names = {node.pid: name for name, node in cluster.nodes.items()}
    return {names[pid] for pid in execution.node_results.values()}


def why(cluster: Cluster, queue: str) -> dict[str, Any]:
    """Return the leader's reason why tasks of this queue are waiting, or `{}` if none is."""
    engine = cluster.leader().request("GET", "/v1/status")["engine"]
    found = [reason for reason in engine["waiting_reasons"] if reason["queue"] == queue]
    return found[0] if found else {}


@pytest.mark.smoke
@pytest.mark.parametrize(
    ("policy", "allowed"),
    [
        ({"queue": "gpu"}, {"v0", "w0", "w1"}),
        ({"queue": "gpu", "labels": {"zone": "b"}}, {"w0"}),
        ({"queue": "gpu", "labels": {"zone": "a"}}, {"w1"}),
        ({"labels": {"disk": "ssd"}}, {"w1"}),
        ({}, {"v0", "w1"}),
    ],
    ids=["queue", "queue and zone b", "queue and zone a", "label", "nothing asked"],
)
def test_tasks_run_only_where_queue_and_labels_fit(
    cluster: Cluster, client: SyncClient, policy: dict[str, Any], allowed: set[str]
) -> None:
    seen = set()
    for _ in range(3):
        seen |= ran_on(cluster, client.run(who(24, **policy), timeout_s=30))
    assert seen <= allowed, seen
    if len(allowed) > 1:
        assert len(seen) > 1, "the work is shared"


def test_a_task_of_an_unserved_queue_waits_with_a_reason_until_a_worker_joins(
    cluster: Cluster, client: SyncClient
) -> None:
    waiting = [client.start(who(labels={"zone": "c"}, queue="tpu")).id for _ in range(3)]
    reason = eventually(lambda: why(cluster, "tpu"), what="a reason")
    assert reason["waiting"] == 3, reason
    assert reason["labels"] == {"zone": "c"}, reason
    assert reason["workers_fitting"] == 0, reason
    assert client.run(who(), timeout_s=20).status == "completed", "others are not held up"
    assert all(client.get(id).status in ("queued", "running") for id in waiting)
    cluster.add("w2", options=("--queues", "tpu", "--labels", "zone=c"))
    for id in waiting:
        assert ran_on(cluster, client.wait(id, timeout_s=20)) == {"w2"}
    assert why(cluster, "tpu") == {}


def test_schedule_to_start_ends_the_wait_and_says_why(client: SyncClient) -> None:
    execution = client.start(
        who(queue="nobody", labels={"zone": "nowhere"}, schedule_to_start_s=0.5), wait_s=10
    )
    assert execution.status == "failed"
    assert execution.error is not None
    assert execution.error.code == "schedule_to_start"
    assert "nobody" in execution.error.message
    print(execution.error.message)


def test_a_worker_that_dies_leaves_its_queue_waiting_until_it_is_back(
    cluster: Cluster, client: SyncClient
) -> None:
    worker = cluster.nodes["w0"]
    worker.kill()
    execution = client.start(who(queue="gpu", labels={"zone": "b"}), wait_s=3)
    assert not execution.is_terminal
    worker.start()
    assert ran_on(cluster, client.wait(execution.id, timeout_s=20)) == {"w0"}
