"""Tests how the policy fields `region` and `prefer` are parsed, validated and compiled into a plan."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

import jsonschema
import pytest

from node.features.editor.test_runs.planning.context import ResolutionContext
from node.features.editor.test_runs.planning.derive import derive_test_run
from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow
from node.features.optimizer.patches import apply_edits, set_field
from node.features.workflows.migrations.version_diff import diff_plans
from node.features.workflows.validation.obstacles import ObstacleChecker
from node.features.workflows.validation.queries import CandidateWorker, ClusterReadiness
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.plan import Plan, compile_plan
from node.language.policies.node_labels import placeholder_step_type
from node.language.policies.placement import to_policy_fields
from node.language.policies.regions import REGION
from node.language.policies.schema import policy_schema, workflow_policy_schema
from node.language.steps.registry import V1_STEP_TYPES
from node.language.versions.difference import diff_definitions
from node.schema.feature_levels import LEVEL_0_24
from node.worker.capabilities import WorkerCapabilities
from tests.support.findings import findings_of
from tests.transcripts import Transcribed, transcribed

EAST, BOTH = {"region": "us-east"}, {"prefer": ["us-east", "eu-west"]}
LEVELS = pytest.mark.parametrize("level", [1, 2])


def flow(*policies: Any, whole: Any = None, level: int | None = 2) -> dict[str, Any]:
    """Steps s0, s1 … in a row, each with its policy."""
    return {
        "language": level,
        "policy": whole,
        "nodes": [
            {"id": f"s{at}", "type": "number", "data": {"value": 1}, "policy": policy}
            for at, policy in enumerate(policies)
        ],
        "edges": [{"source": f"s{at}", "target": f"s{at + 1}"} for at in range(len(policies) - 1)],
    }


def plan_of(drawn: Any) -> Plan:
    return compile_plan(load(drawn if isinstance(drawn, bytes) else json.dumps(drawn)))


def places(plan: Plan) -> list[dict[str, Any]]:
    written = [to_policy_fields(segment.policy.labels if segment.policy else {}) for segment in plan.segments]
    return [{name: value for name, value in each.items() if value} for each in written]


@LEVELS
@pytest.mark.parametrize("written", [EAST, BOTH, {"prefer": ["a"], "labels": {"region": "mine"}}])
def test_a_step_and_a_whole_workflow_take_either_and_the_schema_agrees(written: Any, level: int) -> None:
    assert places(plan_of(flow(written, None, level=level))) == [written, {}]
    assert places(plan_of(flow(None, whole=written))) == [written]
    jsonschema.validate(written, policy_schema())
    jsonschema.validate(written, workflow_policy_schema())


@LEVELS
@pytest.mark.parametrize(
    ("written", "said"),
    [
        ({"region": "US East"}, transcribed("policy.region", "US East")),
        ({"region": ""}, transcribed()),
        ({"region": "a" * 33}, transcribed("32")),
        ({"region": 5}, transcribed()),
        ({"region": ["a", "b"]}, transcribed()),
        ({"prefer": "us-east"}, transcribed("policy.prefer", "7")),
        ({"prefer": []}, transcribed()),
        ({"prefer": ["a", ["b"]]}, transcribed()),
        ({"prefer": list("abcdefgh")}, transcribed()),
        ({"prefer": {"zone": "a"}}, transcribed()),
        ({"prefer": ["a,b"]}, transcribed()),
        ({"prefer": ["a", "b", "a"]}, transcribed()),
        (EAST | BOTH, transcribed("policy.prefer")),
    ],
)
def test_an_invalid_region_or_region_list_is_rejected(written: Any, said: Transcribed, level: int) -> None:
    for workflow in (flow(written, level=level), flow(None, whole=written)):
        with pytest.raises(LoadError) as raised:
            plan_of(workflow)
        assert raised.value.problems[0].message == said
    assert len(written) == 2 or not jsonschema.Draft202012Validator(policy_schema()).is_valid(written)


def test_a_step_overrules_what_its_workflow_prefers_and_not_what_it_requires() -> None:
    south = {"prefer": ["ap-south"]}
    assert places(plan_of(flow(EAST, south, None, whole=BOTH))) == [EAST, south, BOTH]
    assert places(plan_of(flow(EAST, whole=EAST))) == [EAST]
    for name, other in (("region", {"region": "eu-west"}), ("prefer", south)):
        with pytest.raises(LoadError) as raised:
            plan_of(flow(other, whole=EAST))
        [problem] = raised.value.problems
        assert problem.path == f"nodes[0].policy.{name}"
        assert problem.message == transcribed("us-east")


@pytest.mark.parametrize("level", [None, 1])
@pytest.mark.parametrize("own", [EAST, BOTH, {"region": "Sales, North"}, {"prefer": 5}])
def test_language_version_1_ignores_workflow_regions_so_they_are_refused(own: Any, level: Any) -> None:
    workflow = flow({"region": "eu-west"}, None, whole=own, level=level)
    stored = load(json.dumps(workflow)).canonical
    assert places(plan_of(workflow)) == places(plan_of(stored)) == [{"region": "eu-west"}, {}]
    warned = [each for each in findings_of(plan_of(workflow)) if each.path.startswith("policy.")]
    assert [(each.path, each.message) for each in warned] == [
        (f"policy.{name}", transcribed()) for name in own
    ]
    derived = derive_test_run(
        ResolutionContext(workflow=EditorWorkflow(workflow, {}), now=datetime.now), "s1", "step"
    ).definition
    assert places(plan_of(derived))[-1] == {}


def test_the_region_of_a_workflow_does_not_cut_its_python_steps_apart_as_node_labels_do() -> None:
    def segments(whole: Any) -> int:
        workflow = flow(None, None, whole=whole)
        workflow["nodes"][0] |= {"type": "task", "data": {"step": "own"}}
        registry = {**V1_STEP_TYPES, "own": placeholder_step_type("own", "pure")}
        return len(compile_plan(load(json.dumps(workflow), registry=registry, for_others=True)).segments)

    assert [segments(whole) for whole in (None, EAST, {"labels": {"code": "1"}})] == [1, 1, 2]


def test_an_execution_may_move_to_a_version_that_runs_a_step_elsewhere() -> None:
    old, new = plan_of(flow(EAST)), plan_of(flow(BOTH))
    assert {each.field for each in diff_definitions(flow(EAST), flow(BOTH))} == {
        "policy.region",
        "policy.prefer",
    }
    assert diff_plans(old, new).changed == []


@LEVELS
def test_a_test_run_uses_the_region_of_its_step(level: int) -> None:
    for workflow in (flow(EAST, level=level), flow(None, whole=EAST)):
        derived = derive_test_run(
            ResolutionContext(workflow=EditorWorkflow(workflow, {}), now=datetime.now), "s0", "step"
        ).definition
        assert REGION not in json.dumps(derived)
        assert places(plan_of(derived))[-1] == EAST


def test_a_patch_of_the_optimiser_leaves_the_region() -> None:
    changed = apply_edits(json.dumps(flow(EAST)).encode(), [set_field("s0", "policy.timeout_s", 3)])
    assert places(plan_of(changed)) == [EAST]


def checked(drawn: Any, *, rests: bool = False) -> ObstacleChecker:
    takers = [
        CandidateWorker("n0", None, {REGION: "eu-west"}, 0),
        CandidateWorker("n1", None, {REGION: "us-east"}, 0, rests),
    ]
    calm: Any = {"paused_queues": [], "secrets": {}, "encrypted_by": [], "is_full": False, "levels": {}}
    situation = ClusterReadiness(
        takers=takers, means=[WorkerCapabilities()], leader=takers[0], level=LEVEL_0_24, **calm
    )
    return ObstacleChecker(plan_of(drawn), situation, names_nodes=True)


def test_the_preflight_check_lists_the_known_regions() -> None:
    assert checked(flow(EAST, BOTH)).obstacles == checked(flow(None, whole=EAST)).obstacles == []
    slip = {"region": "us-est"}
    for workflow, path in (
        (flow(slip), "nodes[0].policy.region"),
        (flow(None, {}, whole=slip), "policy.region"),
    ):
        [found] = checked(workflow).obstacles
        assert (found.code, found.path) == ("no_region", path)
        assert found.message == transcribed("us-est", "eu-west, us-east")
        assert found.advice == transcribed("us-east")
    wished = checked(flow({"prefer": ["mars", "us-east"]}))
    assert (wished.obstacles, [each.path for each in wished.warnings]) == ([], ["nodes[0].policy.prefer"])
    [found] = checked(flow(EAST), rests=True).obstacles
    assert (found.code, found.advice) == ("workers_paused", transcribed("us-east"))
    [found] = checked(flow(EAST | {"labels": {"zone": "a"}})).obstacles
    assert "--labels zone=a --region us-east" in found.advice
