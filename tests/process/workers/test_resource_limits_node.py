"""Tests memory limits on a real node, on this machine and in a virtual machine whose kernel enforces them."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.support.resource_limits import node_scenarios, supervisor_scenarios, virtual_machine
from tests.support.resource_limits.node_scenarios import FULL, MIB, SMALL
from tests.transcripts import transcribed

pytestmark = pytest.mark.also_in("endurance-sizes")

endurance_only = pytest.mark.skipif(
    os.environ.get("THAIYYAL_ENDURANCE") != "1",
    reason="LEFT OUT: four steps of 3 GiB on a node of 8 (THAIYYAL_ENDURANCE=1)",
)
needs_a_machine = pytest.mark.skipif(
    bool(virtual_machine.unavailable_reason()),
    reason=f"no virtual machine: {virtual_machine.unavailable_reason()}",
)


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("held") / "node", *node_scenarios.options(SMALL)) as served:
        yield served


def limits_of(served: NodeProcess) -> str:
    """Return how limits are enforced. The kernel enforces them only if the tests were given a cgroup."""
    return "kernel" if "thaiyyal-nodes" in Path(f"/proc/{served.pid}/cgroup").read_text() else "watched"


def test_four_steps_run_two_at_a_time_and_only_the_one_over_its_limit_fails(small, tmp_path):
    node_scenarios.four_steps_run_two_at_a_time_and_only_a_step_over_its_limit_is_killed(
        small, tmp_path, SMALL, limits_of(small)
    )


def test_members_and_doctor_report_limit_enforcement_and_capacity(small):
    node_scenarios.members_command_shows_limits(small, limits_of(small))
    found = " ".join(run_cli("doctor", node=small).stdout.split()).partition(" limits ")[2]
    assert "cpu=0/4,memory=0/0.5GiB,gpu=0/1" in found
    (member,) = json.loads(run_cli("cluster", "members", "--json", node=small).stdout)
    assert member["offered"] == {"cpu": 4, "memory": 512 * MIB, "gpu": 1}
    assert member["why_watched"] in found
    assert bool(member["why_watched"]) == (limits_of(small) == "watched")


def test_an_out_of_memory_attempt_is_retried_with_twice_the_memory(small):
    policy = {
        "resources": {"memory": "100MiB", "memory_max": "400MiB"},
        "retry": {"max_attempts": 2, "initial_interval_s": 0.01},
    }
    step = {"id": "it", "type": "await_occupy", "data": {"mib": 120, "sleep_s": 0.5}, "policy": policy}
    ended = small.request(
        "POST", "/v1/executions", {"workflow": {"language": 2, "nodes": [step], "edges": []}, "wait_s": 25}
    )
    assert ended["status"] == "completed"
    assert "out_of_memory" in json.dumps(small.request("GET", f"/v1/executions/{ended['id']}/history"))


def test_a_local_run_warns_that_it_enforces_no_limits(tmp_path):
    step = {"id": "it", "type": "occupy", "data": {}, "policy": {"resources": {"gpu": 8}}}
    (tmp_path / "flow.json").write_text(json.dumps({"language": 2, "nodes": [step], "edges": []}))
    ran = run_cli(
        "run", "--local", "--load", "tests.support.resource_limits.steps", str(tmp_path / "flow.json")
    )
    assert (ran.returncode, ran.stderr) == (0, transcribed()), ran


@needs_a_machine
def test_the_kernel_enforces_limits_when_the_node_has_a_cgroup(tmp_path):
    module = supervisor_scenarios.__name__
    files = virtual_machine.imported_by(module, "mmap")
    said = virtual_machine.run(module, tmp_path, memory_mib=384, timeout_s=280, files=files)
    assert said.count("passed: ") == len(supervisor_scenarios.ANYWHERE) + len(
        supervisor_scenarios.WITH_CGROUPS
    )


@endurance_only
def test_four_steps_of_three_gib_run_on_a_node_of_eight(tmp_path):
    with node(tmp_path / "node", *node_scenarios.options(FULL)) as served:
        node_scenarios.four_steps_run_two_at_a_time_and_only_a_step_over_its_limit_is_killed(
            served, tmp_path, FULL, limits_of(served)
        )


@endurance_only
@needs_a_machine
@pytest.mark.timeout(1800)
def test_four_3_gib_steps_run_in_an_8_gib_machine_with_kernel_limits(tmp_path):
    virtual_machine.run(
        "tests.support.resource_limits.node_scenarios full",
        tmp_path,
        memory_mib=8192,
        timeout_s=1700,
        files=virtual_machine.files_for_node(),
    )
