"""Runs old and new step modules side by side, each for the executions of its own workflow version."""

from __future__ import annotations

import json
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from cli.common.node_labels import with_node_labels
from tests.support.nodes.cluster_load import check_engines
from tests.support.nodes.cluster_process import running_cluster
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import ApiError

pytestmark = pytest.mark.timeout(240)


def options_for_code(code: int) -> tuple[str, ...]:
    return "--slots", "1", "--load", f"tests.process.steps_{code}", "--labels", f"code={code}"


def order(code: int, field: str, send: str, *, level: int = 2, waits: bool = False) -> str:
    nodes: list[dict[str, Any]] = [{"id": "go", "type": "wait_signal", "data": {"name": "go"}}] * waits
    nodes += [{"id": "price", "type": "price", "data": {field: 5}}, {"id": "send", "type": send, "data": {}}]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(nodes)]
    drawn = {"nodes": nodes, "edges": edges, **({"language": 2} if level == 2 else {})}
    return with_node_labels(json.dumps(drawn), {"code": str(code)})


def test_each_version_runs_with_its_own_code_whichever_the_leader_has(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, voters=1, options=options_for_code(41)) as cluster,
        cluster.client() as client,
    ):
        cluster.options = []
        client.register_workflow(order(41, "net", "fax", waits=True), workflow_id="order")
        waiting = client.start(workflow_id="order")
        with pytest.raises(ApiError, check=transcribed("code=42", "mail")):
            client.register_workflow(order(42, "gross", "mail"), workflow_id="order")

        cluster.add("v1", options=options_for_code(42))
        cluster.add("v2", options=options_for_code(42))
        cluster.wait_formed(voters=3, up=3)
        with pytest.raises(ApiError, check=transcribed("code=42", "price", "gross")):
            client.register_workflow(order(42, "net", "mail"), workflow_id="order")
        for text, codes in [
            (order(42, "gross", "mail"), []),
            (order(42, "net", "fax"), ["module_missing", "fields_missing"]),
            (order(43, "gross", "mail"), ["no_worker"]),
        ]:
            assert [each["code"] for each in client.validate(text, cluster=True)["obstacles"]] == codes
        client.register_workflow(order(42, "gross", "mail"), workflow_id="order")
        assert client.run(workflow_id="order").final_output == "42: 5 by mail"
        assert client.run(order(42, "gross", "mail", level=1)).final_output == "42: 5 by mail"

        client.cluster.transfer_leadership(cluster.ids["v1"])
        eventually(lambda: cluster.leader() is cluster.nodes["v1"], what="new code leads")
        for old in (waiting, client.start(workflow_id="order", version=1)):
            client.signal(old.id, "go")
            assert client.wait(old.id).final_output == "41: 5 by fax"
        assert client.run(order(41, "net", "fax", level=1)).final_output == "41: 5 by fax"
        check_engines(cluster)
