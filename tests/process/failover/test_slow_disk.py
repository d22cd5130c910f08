"""Tests a three-node cluster whose leader's disk stalls."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.nodes.cluster_load import check_logs
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import PatchedNode
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost")
NUMBER = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}


class StallingNode(PatchedNode):
    """A node whose Raft syncs block while the file `stalled` exists in its data directory."""

    patch = """
if __name__ == "__main__":
    import os, sys, time
    from raft.files import LocalFiles

    stalled = os.path.join(sys.argv[sys.argv.index("--data-dir") + 1], "stalled")
    sync_data = LocalFiles.sync_data

    def sync_when_recovered(self, descriptor):
        while os.path.exists(stalled):
            time.sleep(0.01)
        sync_data(self, descriptor)

    LocalFiles.sync_data = sync_when_recovered
"""


def test_running_writes_continue_while_leadership_moves_from_a_stalled_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Cluster, "node_type", StallingNode)
    with ledger() as sink, running_cluster(tmp_path, voters=3, options=OPTIONS) as cluster:
        sink.behave = lambda _: Behaviour(hangs=True)
        slow = cluster.leader()
        # A worker stops a repeatable write when its lease expires, so a second request would reveal that.
        policies = [{"retry": {"max_attempts": attempts}} for attempts in (1, 1, 1, 3, 3, 3)]
        data = {"method": "POST", "url": sink.url("pay"), "timeout": "120s"}
        with cluster.client() as client:
            steps = [{"id": "pay", "type": "http", "data": data, "policy": policy} for policy in policies]
            ids = [client.start({"language": 2, "nodes": [step]}).id for step in steps]
            eventually(lambda: len(sink.attempts) == len(ids), what="all requests to arrive")

            (slow.data_dir / "stalled").touch()
            assert client.run(NUMBER).status == "completed"
            assert cluster.leader() is not slow
            slow.wait_event("cluster.slow_disk")

            sink.answer_all()
            assert [client.wait(id, timeout_s=60).status for id in ids] == ["completed"] * len(ids)
            assert len(sink.attempts) == len(ids)

        (slow.data_dir / "stalled").unlink()
        eventually(lambda: cluster.members()[slow.data_dir.name]["lag_entries"] == 0, what="it to catch up")
        check_logs(cluster)
