"""Sends 10,000 debounced starts over 100 business keys to three voters, and kills the leader halfway."""

from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.nodes.cluster_load import check_logs
from tests.support.nodes.cluster_process import running_cluster
from thaiyyal.client import Start

KEYS, ROUNDS = 100, 100
pytestmark = pytest.mark.timeout(300)
SYNC = {
    "language": 2,
    "policy": {
        "key": "inputs.key",
        "debounce": {"wait": "20s", "max_wait": "10m"},
    },  # An election takes far less.
    "nodes": [{"id": "last", "type": "expression", "data": {"expression": "inputs.round"}}],
}


def test_each_key_runs_once_with_its_last_inputs(tmp_path):
    with running_cluster(tmp_path, options=("--slots", "1")) as cluster, cluster.client() as client:
        client.register_workflow(SYNC, workflow_id="sync")
        leader, ids = cluster.leader(), defaultdict(set)
        with ThreadPoolExecutor(1) as pool:
            for round in range(ROUNDS):
                if round == ROUNDS // 2:
                    killed = pool.submit(leader.kill)  # while the next starts are being sent
                starts = [
                    Start(workflow_id="sync", inputs={"key": key, "round": round}) for key in range(KEYS)
                ]
                for key, started in enumerate(client.batch(starts)):
                    ids[key].add(started.id)
            killed.result()
        assert cluster.leader() is not leader
        assert Counter(map(len, ids.values())) == {1: KEYS}
        for key, (id,) in ids.items():
            ended = client.wait(id, timeout_s=60)
            assert (ended.business_key, ended.final_output) == (str(key), ROUNDS - 1)
            [combined] = [event for event in client.history(id) if event.type == "starts_combined"]
            assert combined.detail["starts"] == ROUNDS
        assert len(client.list(limit=200).executions) == KEYS
        check_logs(cluster)
