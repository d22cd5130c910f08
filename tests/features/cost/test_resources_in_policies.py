"""Tests the parsing, validation and warnings of `policy.resources`, and its effect on the plan."""

from __future__ import annotations

import json
from typing import Any

import jsonschema
import pytest

from node.coordinator.feature_requirements import feature_requirements_of
from node.coordinator.oversized_steps import MemberResources, find_oversized_steps, member_resources_of
from node.coordinator.state.cluster.members import ClusterMember
from node.features.workflows.migrations.version_diff import diff_plans
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.messages import Resources, ResourceSize
from node.language.plan import Plan, compile_plan
from node.language.policies.policy import parse_policy
from node.language.policies.resources import GIB, MIB
from node.language.policies.schema import policy_schema
from node.schema.feature_levels import LEVEL_0_24
from tests.support.findings import findings_of
from tests.support.samples.package_descriptions import acme, querying
from tests.transcripts import Transcribed, transcribed

NUMBER = {"type": "number", "data": {"value": 1}}
SHOW = {"type": "visualization", "data": {"mode": "text"}}
GET = {"type": "http", "data": {"url": "https://example.com/"}}
DELAY = {"type": "delay", "data": {"duration": "1s"}}


def chain(*steps: dict[str, Any], level: int = 2) -> dict[str, Any]:
    """Return a workflow that runs the steps in sequence, with the IDs s0, s1 and so on."""
    return {
        "language": level,
        "nodes": [{"id": f"s{at}", **step} for at, step in enumerate(steps)],
        "edges": [{"source": f"s{at}", "target": f"s{at + 1}"} for at in range(len(steps) - 1)],
    }


def with_resources(resources: Any, step: dict[str, Any] = NUMBER, **policy: Any) -> dict[str, Any]:
    return {**step, "policy": {"resources": resources, **policy}}


def plan_of(*steps: dict[str, Any], level: int = 2) -> Plan:
    return compile_plan(load(json.dumps(chain(*steps, level=level))))


def refusal(*steps: dict[str, Any], level: int = 2) -> str:
    with pytest.raises(LoadError) as raised:
        plan_of(*steps, level=level)
    return "; ".join(f"{each.path}: {each.message}" for each in raised.value.problems)


@pytest.mark.parametrize(
    ("written", "size", "most"),
    [
        ({}, ResourceSize(1000, 2 * GIB), 2 * GIB),
        ({"cpu": None, "gpu": None, "memory_max": "1GiB"}, ResourceSize(1000, GIB), GIB),
        ({"memory_max": "12GiB"}, ResourceSize(1000, 2 * GIB), 12 * GIB),
        ({"cpu": "500m", "memory": "512Mi"}, ResourceSize(500, 512 * MIB), 512 * MIB),
        ({"cpu": 0.1, "memory": "1.5 GB"}, ResourceSize(100, 1_500_000_000), 1_500_000_000),
        (
            {"tpu": "2", "gpu": 1, "gpu_memory": 24, "memcached": 1},
            ResourceSize(1000, 2 * GIB, (("gpu", 1), ("gpu_memory", 24), ("memcached", 1), ("tpu", 2))),
            2 * GIB,
        ),
    ],
)
def test_omitted_fields_get_defaults_and_match_the_schema(
    written: Any, size: ResourceSize, most: int
) -> None:
    assert parse_policy({"resources": written}).resources == Resources(size, most)
    jsonschema.validate({"resources": written}, policy_schema())


@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize(
    ("written", "said"),
    [
        ("big", transcribed("resources")),
        ({"cpu": 0}, transcribed("cpu", "0.1")),
        ({"cpu": -1}, transcribed("cpu", "0.1")),
        ({"cpu": True}, transcribed("cpu")),
        ({"memory": "0GiB"}, transcribed("memory", "64 MiB")),
        ({"memory": "-3GiB"}, transcribed("memory", "64 MiB")),
        ({"memory": 3}, transcribed("memory")),
        ({"memory": "3 gigs"}, transcribed("gigs")),
        ({"memory": "3GiB", "memory_max": "1GiB"}, transcribed("memory_max", "1GiB", "3GiB")),
        ({"gpu": 0}, transcribed("gpu")),
        ({"gpu": 0.5}, transcribed("gpu")),
        ({"GPU": 1}, transcribed("GPU")),
        ({"slots": 1}, transcribed("slots")),
        ({f"thing{at}": 1 for at in range(17)}, transcribed("17")),
        ({"memroy": "3GiB"}, transcribed("memory")),
        ({"Memory": "3GiB"}, transcribed("memory")),
        ({"memory_gb": 3}, transcribed("memory")),
        ({"max_memory": "3GiB"}, transcribed("memory_max")),
        ({"memoryMax": "3GiB"}, transcribed("memory_max")),
        ({"cpus": 2}, transcribed("cpu")),
        ({"num_cores": 2}, transcribed("cpu")),
    ],
)
def test_invalid_sizes_and_typos_are_rejected_with_their_path(
    written: Any, said: Transcribed, level: int
) -> None:
    text = refusal(with_resources(written), level=level)
    assert text.startswith("nodes[0].policy")
    assert text == said


def test_resources_cannot_be_combined_with_hedge() -> None:
    assert refusal(with_resources({}, hedge=True)) == transcribed()


@pytest.mark.parametrize(
    ("step", "level", "said"),
    [
        (DELAY, 1, transcribed("delay")),
        (DELAY, 2, transcribed("delay")),
        ({"type": "for_each"}, 2, transcribed("for_each")),
        ({"type": "approval"}, 2, transcribed()),
        ({"type": "sub_workflow", "data": {"workflow_id": "w"}}, 2, transcribed("sub_workflow")),
        ({"type": "analytics", "data": {"sql": "select 1"}}, 2, transcribed()),
        ({"type": "retry"}, 2, transcribed()),
    ],
)
def test_steps_that_do_no_work_cannot_declare_resources(
    step: dict[str, Any], level: int, said: Transcribed
) -> None:
    assert refusal(NUMBER, with_resources({}, step, effect="pure"), level=level) == said


@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("before", [SHOW, DELAY])
@pytest.mark.parametrize("step", [SHOW, GET])
def test_a_step_with_resources_is_a_segment_to_itself(level: int, before: Any, step: Any) -> None:
    plan = plan_of(NUMBER, before, with_resources({"cpu": 2}, step), SHOW, GET, level=level)
    sized = [each for each in plan.segments if each.policy and each.policy.resources]
    assert [each.steps for each in sized] == [(2,)]


def test_in_language_version_1_an_effect_with_another_policy_shares_its_segment() -> None:
    plan = plan_of(NUMBER, {**GET, "policy": {"timeout_s": 5}}, level=1)
    assert [each.steps for each in plan.segments] == [(0, 1)]


def test_a_guard_adds_its_retries_to_the_resources() -> None:
    policy = plan_of(with_resources({"cpu": 2}, GET), {"type": "retry"}).segments[0].policy
    assert policy is not None
    assert policy.retry is not None
    assert policy.resources == Resources(ResourceSize(2000, 2 * GIB), 2 * GIB)


def test_different_resources_count_as_a_changed_step_in_a_migration() -> None:
    old, same, more = (plan_of(with_resources({"memory": each})) for each in ("1GiB", "1024MiB", "2GiB"))
    assert (diff_plans(old, same).changed, diff_plans(old, more).changed) == ([], ["s0"])


def test_memory_max_of_a_write_is_warned_of() -> None:
    grows = {"memory_max": "8GiB"}
    assert findings_of(plan_of(with_resources(grows, GET))) == []
    [found] = findings_of(plan_of(with_resources(grows, GET, effect="write")))
    assert found.path == "nodes[0].policy.resources.memory_max"


@pytest.mark.parametrize("level", [1, 2])
def test_resources_of_a_package_step_need_the_upgrade(level: int) -> None:
    flow = querying() | {"language": level}
    flow["nodes"][0]["policy"] = {"resources": {}}
    plan = compile_plan(load(flow, packages={"acme==1": acme("1")}))
    needs = feature_requirements_of(plan.definition, plan.control())
    assert [each.path for each in needs if each.level == LEVEL_0_24] == ["nodes[0].policy.resources"]


CAPACITIES = [
    MemberResources(None, {}, ResourceSize(8000, 8 * GIB)),
    MemberResources(["default"], {"zone": "a"}, ResourceSize(2000, 4 * GIB, (("gpu", 1),))),
    MemberResources(None, {"preemptible": "true"}, ResourceSize(16_000, 6 * GIB)),
]


@pytest.mark.parametrize(
    ("written", "policy", "place", "said"),
    [
        ({"memory": "12GiB"}, {}, "resources.memory", transcribed("12 GiB", "8 GiB")),
        ({"cpu": 4}, {"labels": {"zone": "a"}}, "resources.cpu", transcribed("zone=a", "2")),
        ({"gpu": 1}, {"queue": "big"}, "resources.gpu", transcribed("big")),
        ({"gpus": 1}, {}, "resources.gpus", transcribed("'gpu'")),
        ({"gpu": 1, "cpu": 4}, {}, "resources", transcribed()),
        ({"gpu": 1, "memory_max": "8GiB"}, {}, "resources.memory_max", transcribed("4 GiB")),
        ({}, {"labels": {"zone": "b"}}, "resources", transcribed("default", "zone=b")),
        ({"cpu": 16}, {"effect": "write"}, "resources.cpu", transcribed()),
        ({"cpu": 16}, {"effect": "write", "labels": {"preemptible": "true"}}, "", ""),
        ({"cpu": 8, "memory": "8GiB"}, {"labels": {"prefer:zone": "a"}}, "", ""),
    ],
)
def test_a_step_that_fits_no_node_is_reported(
    written: Any, policy: Any, place: str, said: Transcribed | str
) -> None:
    found = list(
        find_oversized_steps(plan_of(NUMBER, with_resources(written, SHOW, **policy)).control(), CAPACITIES)
    )
    assert found == ([("s1", place, said)] if place else [])


def test_there_is_no_warning_until_every_live_node_has_reported_its_capacity() -> None:
    plan = plan_of(with_resources({"memory": "12GiB"})).control()

    def said(*, slots: int, up: bool) -> int:
        silent = ClusterMember("n", "", "", "worker", "", slots, None, {}, up=up)
        return len(list(find_oversized_steps(plan, [*CAPACITIES, *member_resources_of([silent])])))

    assert (said(slots=1, up=True), said(slots=1, up=False), said(slots=0, up=True)) == (0, 1, 1)


def test_resources_beside_the_policy_are_warned_of() -> None:
    assert [found.path for found in findings_of(plan_of(GET | {"resources": {}}))] == ["nodes[0].resources"]
