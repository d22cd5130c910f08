"""A real node and steps that ask for memory: here, and in a virtual machine whose kernel holds the limits."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.held import below_a_keeper, on_a_node, virtual_machine
from tests.held.on_a_node import FULL, MIB, SMALL
from tests.node_process import NodeProcess, node, run_cli
from tests.transcripts import transcribed

endurance_only = pytest.mark.skipif(
    os.environ.get("THAIYYAL_ENDURANCE") != "1",
    reason="LEFT OUT: four steps of 3 GiB on a node of 8 (THAIYYAL_ENDURANCE=1)",
)
needs_a_machine = pytest.mark.skipif(
    bool(virtual_machine.why_not()), reason=f"no virtual machine: {virtual_machine.why_not()}"
)


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("held") / "node", *on_a_node.options(SMALL)) as served:
        yield served


def limits_of(served: NodeProcess) -> str:
    """The kernel's only where the tests were given a control group."""
    return "kernel" if "thaiyyal-nodes" in Path(f"/proc/{served.pid}/cgroup").read_text() else "watched"


def test_four_steps_run_two_at_a_time_and_one_that_takes_too_much_ends_alone(small, tmp_path):
    on_a_node.four_steps_run_two_at_a_time_and_one_that_takes_too_much_ends_alone(
        small, tmp_path, SMALL, limits_of(small)
    )


def test_members_and_doctor_tell_who_holds_the_limits_and_what_is_offered(small):
    on_a_node.members_tells(small, limits_of(small))
    found = " ".join(run_cli("doctor", node=small).stdout.split()).partition(" limits ")[2]
    assert "cpu=0/4,memory=0/0.5GiB,gpu=0/1" in found
    (member,) = json.loads(run_cli("members", "--json", node=small).stdout)
    assert member["offered"] == {"cpu": 4, "memory": 512 * MIB, "gpu": 1}
    assert member["why_watched"] in found
    assert bool(member["why_watched"]) == (limits_of(small) == "watched")


def test_after_too_little_memory_the_next_attempt_has_twice_as_much(small):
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


def test_a_local_run_says_that_it_holds_nothing(tmp_path):
    step = {"id": "it", "type": "occupy", "data": {}, "policy": {"resources": {"gpu": 8}}}
    (tmp_path / "flow.json").write_text(json.dumps({"language": 2, "nodes": [step], "edges": []}))
    ran = run_cli("run", "--local", "--load", "tests.held.steps", str(tmp_path / "flow.json"))
    assert (ran.returncode, ran.stderr) == (0, transcribed()), ran


@needs_a_machine
def test_where_it_was_given_a_control_group_the_kernel_holds_the_limits(tmp_path):
    module = below_a_keeper.__name__
    files = virtual_machine.imported_by(module, "mmap")
    said = virtual_machine.run(module, tmp_path, memory_mib=384, timeout_s=280, files=files)
    assert said.count("passed: ") == len(below_a_keeper.ANYWHERE) + len(below_a_keeper.WITH_A_KERNEL)


@endurance_only
def test_four_steps_of_three_gib_run_on_a_node_of_eight(tmp_path):
    with node(tmp_path / "node", *on_a_node.options(FULL)) as served:
        on_a_node.four_steps_run_two_at_a_time_and_one_that_takes_too_much_ends_alone(
            served, tmp_path, FULL, limits_of(served)
        )


@endurance_only
@needs_a_machine
@pytest.mark.timeout(1800)
def test_four_steps_of_three_gib_run_in_a_machine_of_eight_whose_kernel_holds_them(tmp_path):
    virtual_machine.run(
        "tests.held.on_a_node full",
        tmp_path,
        memory_mib=8192,
        timeout_s=1700,
        files=virtual_machine.all_of_a_node(),
    )
