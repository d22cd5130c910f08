"""The runners of several partitions share one node's resources, and cannot read its files."""

import os

import pytest

from tests.support.nodes.node_process import node
from tests.support.nodes.partitions import create_partition, move_tenant, request
from tests.support.rigs.access_broker_rig import one_step
from tests.support.rigs.sandbox_rig import needs_sandbox

IS_ROOT = os.geteuid() == 0
BIG = "x" * 100_000


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    options = ["--slots", "1", "--resources", "gpu=1", *(["--runner-user", "nobody"] if IS_ROOT else [])]
    for module in ("timed_steps", "isolation_steps"):
        options += ["--load", f"tests.process.workers.{module}"]
    with node(tmp_path_factory.mktemp("runners") / "node", *options) as served:
        create_partition(served, "eu", voters=1)
        move_tenant(served, "shop", "eu")
        yield served


def file_errors(served):
    """Pass a large value through steps in `eu` that try to read the node's files, and return their errors."""
    root = served.data_dir
    files = [str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()]
    assert any(name.startswith("partitions/eu.") for name in files)
    steps = [
        {"id": "big", "type": "expression", "data": {"expression": "inputs.big"}},
        {"id": "read", "type": "pry", "data": {"node": served.pid, "data_dir": str(root), "files": files}},
    ]
    workflow = {"language": 2, "nodes": steps, "edges": [{"source": "big", "target": "read"}]}
    body = {"workflow": workflow, "inputs": {"big": BIG}, "wait_s": 25}
    view = request(served, "POST", "/v1/executions", body, tenant="shop")[1]
    assert view["status"] == "completed", view
    assert view["node_results"]["read"]["value"] == BIG
    return set(view["node_results"]["read"]["files"].values())


def test_two_partitions_never_reserve_the_same_gpu(served):
    workflow = one_step("it", "take", seconds=0.5)
    workflow["nodes"][0]["policy"]["resources"] = {"gpu": 1, "cpu": 0.1, "memory": "128MiB"}
    started = [
        (tenant, request(served, "POST", "/v1/executions", {"workflow": workflow}, tenant=tenant)[1]["id"])
        for tenant in ("default", "shop") * 2
    ]
    views = [
        request(served, "GET", f"/v1/executions/{id}?wait_s=25", tenant=tenant)[1] for tenant, id in started
    ]
    times = [
        time
        for each in sorted(tuple(sorted(view["final_output"].values())) for view in views)
        for time in each
    ]
    assert times == sorted(times)


@pytest.mark.skipif(not IS_ROOT, reason="only root can give runners another user")
def test_the_runner_user_gets_the_payloads_of_its_partition_and_no_file(served):
    assert file_errors(served) == {"Permission denied"}


@needs_sandbox
def test_a_sandbox_in_a_partition_hides_the_whole_data_directory(served):
    rule = 'permit (principal, action == Action::"connect", resource == Host::"bank.example:443");'
    assert request(served, "PUT", "/v1/access/rules", {"text": rule}, tenant="shop")[0] < 300
    assert file_errors(served) == {"No such file or directory"}
