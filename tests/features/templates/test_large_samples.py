"""Tests the sample of an execution whose results together exceed the size of one value."""

import pytest

from tests.support.nodes.node_process import NodeProcess
from tests.support.nodes.partitions import request

pytestmark = pytest.mark.shard("templates")


@pytest.mark.slow
def test_the_sample_is_refused_as_too_large(tmp_path):
    steps = [{"id": id, "type": "repeats", "data": {"text": id, "times": 23_000_000}} for id in "abc"]
    last = {"id": "z", "type": "number", "data": {"value": 1}}
    workflow = {
        "language": 2,
        "nodes": [*steps, last],
        "edges": [{"source": id, "target": "z"} for id in "abc"],
    }
    node = NodeProcess(tmp_path, "--load", "tests.process.partitions.residency_steps")
    try:
        node.start()
        id = request(node, "POST", "/v1/executions", {"workflow": workflow, "wait_s": 60}, timeout_s=90)[1][
            "id"
        ]
        status, problem = request(node, "GET", f"/v1/executions/{id}/sample", timeout_s=90)
        assert (status, problem["code"]) == (413, "too_large")
    finally:
        node.kill()
