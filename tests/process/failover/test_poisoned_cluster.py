"""Tests bugs in a request and in `apply` on three real nodes, and the repair of the stopped partition."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from urllib.error import HTTPError

import pytest

from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.embedded_node import run_cli
from tests.support.nodes.node_process import PatchedNode
from tests.waiting import eventually

WAITING = {"nodes": [{"id": "a", "type": "delay", "data": {"duration": "1h"}}]}
BUGS = """
from node.features.kv.queries import PutKvMutation
from node.features.kv.state import PutKv

def inject(kind, method, key):
    original = getattr(kind, method)
    setattr(kind, method, lambda self, *more: {}[key] if self.key == key else original(self, *more))

inject(PutKvMutation, "execute", "bad-request")
inject(PutKv, "apply", "poison")
"""


class BuggyNode(PatchedNode):
    patch = f"if __name__ == '__main__':\n    exec({BUGS!r})"


def problem_of(node, *request):
    with pytest.raises(HTTPError) as raised:
        node.request(*request, timeout_s=60)
    with raised.value as response:
        return response.status, json.load(response)["detail"]


def test_refusing_the_command_brings_the_cluster_back_with_nothing_else_lost(tmp_path, monkeypatch):
    from node.features.kv.state import PutKv

    monkeypatch.setattr(Cluster, "node_type", BuggyNode)
    with running_cluster(tmp_path, options=("--slots", "1")) as cluster:
        nodes = cluster.alive()
        for node in nodes:
            assert problem_of(node, "PUT", "/v1/kv/bad-request", {"value": 1})[0] == 500
        assert sum(each["event"] == "api.fault" for node in nodes for each in node.events()) == 3
        execution = nodes[0].request("POST", "/v1/executions", {"workflow": WAITING})["id"]
        for number, node in enumerate(nodes):
            node.request("PUT", f"/v1/kv/before-{number}", {"value": number})

        status, detail = problem_of(cluster.leader(), "PUT", "/v1/kv/poison", {"value": 1})
        assert status == 503
        position, entry = re.search(r"command (\d+) \(PutKv\) of log entry (\d+)", detail).groups()
        eventually(lambda: sum("node.apply_failed" in node.log_text() for node in nodes) >= 2)
        with ThreadPoolExecutor() as threads:
            for status, detail in threads.map(lambda node: problem_of(node, "GET", "/v1/kv/before-0"), nodes):
                assert (status, f"(PutKv) of log entry {entry} " in detail) == (503, True), detail
        assert [node.request("GET", "/healthz")["status"] for node in nodes] == ["healthy"] * 3
        report = json.loads(run_cli("doctor", "--json", "--node", nodes[0].address).stdout)
        [services] = [each for each in report["findings"] if each["check"] == "services"]
        assert (services["verdict"], services["text"].count(f"--entry {entry} ") >= 2) == ("fail", True)
        assert not any("cluster recover" in each["what_to_do"] for each in report["findings"])

        place = ("cluster", "refuse-command", "--entry", entry, "--command", position, "--yes", "--json")
        assert run_cli(*place, "--data-dir", str(nodes[0].data_dir)).returncode == 5  # It is still running.
        with ThreadPoolExecutor() as threads:
            assert list(threads.map(lambda node: node.stop(), nodes)) == [0] * 3
        original = PutKv.apply
        monkeypatch.setattr(
            PutKv, "apply", lambda self, t: {}[1] if self.key == "poison" else original(self, t)
        )
        [report] = {run_cli(*place, "--data-dir", str(node.data_dir)).stdout for node in nodes}
        assert json.loads(report)["status"] == "refused"

        for node in nodes:
            node.launch()
        for node in nodes:
            node.wait_event("node.ready")
        cluster.wait_formed(voters=3, up=3)
        for node in nodes:
            stored = [node.request("GET", f"/v1/kv/before-{number}")["value"] for number in range(3)]
            assert (stored, problem_of(node, "GET", "/v1/kv/poison")[0]) == ([0, 1, 2], 404)
            assert node.request("GET", f"/v1/executions/{execution}")["status"] == "waiting"
            assert node.request("GET", "/v1/status")["failures"] == []
        [record] = nodes[0].request("GET", "/v1/audit?action=refuseCommand")["records"]
        assert record["target"] == json.loads(report)["target"]
        eventually(
            lambda: (
                len({node.request("GET", "/v1/status")["engine"]["audit"]["head"] for node in nodes}) == 1
            ),
            what="the same audit log on all voters",
        )
