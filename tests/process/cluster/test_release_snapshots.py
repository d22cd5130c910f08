"""Tests a voter that is down during a migration and a release, catches up by snapshot, and finishes both as leader."""

import sys
from collections import Counter

import pytest

from tests.features.workflows.migrations.driver import DEAD_LETTER, signal, value, write
from tests.support.nodes.cluster_load import check_engines, check_logs
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import ROOT
from tests.support.rigs.classified_data import flow
from tests.support.rigs.releases_rig import FAILS, workflow_returning
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually
from thaiyyal.client import Start

pytestmark = pytest.mark.timeout(180)


@pytest.fixture
def cluster(tmp_path):
    """Yield a cluster whose nodes compact their logs every few entries."""
    options = "--slots", "1", "--allow-http", "--allow-localhost"
    made = Cluster(tmp_path, options=options, env={"LAB_LOG_ENTRIES": "10"})
    try:
        for name in ("v0", "v1", "v2"):
            node = made.add(name, start=False)
            node.program = sys.executable, ROOT / "jepsen-style/lab/instrumented.py", "none"
            node.start()
            made.note(name)
        made.wait_formed(voters=3, up=3)
        yield made
        check_engines(made)
        check_logs(made)
    finally:
        made.close()


def indexes(node, event):
    return [each["log_index"] for each in node.events() if each.get("event") == event]


def test_a_voter_that_caught_up_by_snapshot_ends_a_migration_and_a_release(cluster):
    leader = cluster.leader()
    name, away = next(each for each in reversed(cluster.nodes.items()) if each[1] is not leader)
    away.kill()
    with ledger() as sink, leader.client() as client, away.client() as later:

        def order(tax):
            steps = write(sink, "book"), value("tax", tax, DEAD_LETTER), signal("go"), write(sink, "ship")
            return flow(*steps, edges="book>tax tax>go go>ship")

        def start(id, count, **more):
            return [each.id for each in client.batch([Start(workflow_id=id)] * count, **more)]

        def migration():
            return client.migrations.get("order", begun.id)

        client.register_workflow(order("1 / 0"), workflow_id="order")
        ids = start("order", 20)
        eventually(
            lambda: leader.request("GET", "/v1/dead-letters:groups")["dead_letters"] == 20, what="stuck"
        )
        sink.behave = lambda attempt: Behaviour(hangs=attempt.name == "book")
        ids += start("order", 1)
        eventually(lambda: len(sink.attempts) == 21, what="a write is under way")
        client.register_workflow(order("19"), workflow_id="order")
        begun = client.migrations.start("order", from_version=1, to=2)
        eventually(
            lambda: (migration().moved, migration().waiting) == (20, 1), what="all have moved but that one"
        )

        client.register_workflow(workflow_returning(1), workflow_id="shop")
        start("shop", 30, wait_s=20)
        client.register_workflow(FAILS, workflow_id="shop", stage=True)
        client.releases.release("shop@2")
        start("shop", 2, wait_s=20)  # A third failure triggers the rollback.
        moving, release = migration(), client.releases.labels("shop").release
        assert (release.status, release.new.failed) == ("running", 2)

        stored = len(indexes(leader, "raft.snapshot_stored"))
        eventually(
            lambda: start("shop@1", 1) and len(indexes(leader, "raft.snapshot_stored")) > stored + 2,
            what="all of it is in a snapshot",
        )
        away.start()
        eventually(lambda: indexes(away, "raft.snapshot_installed"), what="it has the snapshot")
        eventually(
            lambda: leader.request("POST", "/v1/cluster/leadership", {"to": cluster.ids[name]}),
            what="handed over",
        )
        eventually(lambda: cluster.leader() is away, what="it leads")
        found = later.releases.labels("shop").release
        assert (later.migrations.get("order", begun.id), found.old, found.new) == (
            moving,
            release.old,
            release.new,
        )

        sink.answer_all()
        start("shop", 1)
        done = later.migrations.wait("order", begun.id)
        assert (done.status, done.moved, done.refused, done.ended) == ("completed", 21, 0, 0)
        for id in ids:
            later.signal(id, "go")
        assert {(x.status, x.workflow_version) for x in map(later.wait, ids)} == {("completed", 2)}
        assert Counter(each.key for each in sink.attempts) == {
            f"{id}:{at}": 1 for id in ids for at in ("book", "ship")
        }
        eventually(
            lambda: later.releases.labels("shop").release.status == "turned_back", what="it turns back"
        )
