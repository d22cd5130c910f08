"""Tests that time travel gives the same states on every node after a join by snapshot and a failover."""

import sys

import pytest

from tests.support.nodes.cluster_load import check_engines, check_logs
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import ROOT
from tests.support.rigs.classification_rig import register, run, step
from tests.waiting import eventually

pytestmark = [
    pytest.mark.timeout(180),
    pytest.mark.slow,
]


@pytest.fixture
def cluster(tmp_path):
    """Yield a cluster whose nodes compact their logs every few entries."""
    made = Cluster(tmp_path, options=("--slots", "1"), env={"LAB_LOG_ENTRIES": "10"})
    try:
        yield made
        check_engines(made)
        check_logs(made)
    finally:
        made.close()


def add(cluster, name):
    node = cluster.add(name, start=False)
    node.program = sys.executable, ROOT / "jepsen-style/lab/instrumented.py", "none"
    node.start()
    cluster.note(name)
    return node


def count(node, event):
    return sum(each.get("event") == event for each in node.events())


def test_a_late_voter_and_a_killed_leader_show_the_same_state_at_every_event(cluster):
    first = add(cluster, "v0")
    register(
        first,
        "order",
        step("each", "for_each", items="{{ [3, 4] }}", max_concurrency=1),
        step("double", "expression", expression="item * 2"),
        step("paid", "wait_signal", name="paid"),
        step("sent", "wait_signal", name="sent"),
        edges="each>double>item each>paid>done paid>sent",
    )
    register(first, "other", step("one", "expression", expression="1"))
    ended, live = run(first, "other")["id"], run(first, "order", 0)["id"]
    eventually(lambda: first.request("GET", f"/v1/executions/{live}")["status"] == "waiting", what="it waits")
    stored = count(first, "raft.snapshot_stored")
    eventually(
        lambda: run(first, "other") and count(first, "raft.snapshot_stored") > stored + 2,
        what="the log is cut",
    )
    add(cluster, "v1")
    late = add(cluster, "v2")
    cluster.wait_formed(voters=3, up=3)
    assert count(late, "raft.snapshot_installed")

    def moments(node, id):
        events = node.request("GET", f"/v1/executions/{id}/at/last")["events"]
        return [node.request("GET", f"/v1/executions/{id}/at/{seq}") for seq in range(1, events + 1)]

    first.request("POST", f"/v1/executions/{live}/signals/paid", {"payload": 14})
    before = moments(first, ended)
    killed = cluster.leader()
    killed.kill()
    leader = cluster.leader()
    eventually(
        lambda: leader.request("POST", f"/v1/executions/{live}/signals/sent", {"payload": "DHL"}),
        what="signalled",
    )
    assert leader.request("GET", f"/v1/executions/{live}?wait_s=20")["status"] == "completed"
    killed.start()
    cluster.wait_formed(voters=3, up=3)

    shown = []
    for name, node in cluster.nodes.items():  # Each leader computes the states from its own history.db.
        body = {"to": cluster.ids[name]}
        eventually(
            lambda node=node, body=body: (
                cluster.leader() is node or not node.request("POST", "/v1/cluster/leadership", body)
            ),
            what=f"{name} leads",
        )
        shown.append(
            eventually(lambda node=node: (moments(node, ended), moments(node, live)), what=f"{name} answers")
        )
        assert cluster.leader() is node
    assert shown[0] == shown[1] == shown[2]
    assert shown[0][0] == before
    assert {(each["exact_until"], each["last_event"]) for each in shown[0][1]} == {(None, len(shown[0][1]))}
    assert [each["node_results"]["double"] for each in shown[0][1] if "double" in each["node_results"]][
        -1
    ] == 8
