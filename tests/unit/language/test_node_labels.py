"""Tests for the workflow-level `policy.labels`, and for the `--on` option that sets it."""

from __future__ import annotations

import json
from itertools import pairwise, product
from typing import Any

import pytest
from msgspec.structs import replace

from cli.common import exits
from cli.common.node_labels import with_node_labels
from node.coordinator.compiler import language_compiler
from node.coordinator.remote_step_types import NodeStepTypes, with_declared_effects
from node.coordinator.state.flow_control.breakers import destinations
from node.errors import RequestInvalid
from node.language.loading.loader import LoadError, load
from node.language.plan import compile_plan
from node.language.policies.node_labels import placeholder_step_type
from node.language.steps.registry import V1_STEP_TYPES
from node.worker.capabilities import WorkerCapabilities
from tests.support.findings import findings_of
from tests.transcripts import transcribed

ON = {"code": "42"}
ONE = {"type": "number", "data": {"value": 1}}
OWN = {"type": "own", "data": {}}
EFFECTS = ("pure", "read", "write")
both_levels = pytest.mark.parametrize("level", [1, 2])


def chain(level: int | None, *steps: dict[str, Any], labels: Any = ON) -> bytes:
    nodes = [{"id": f"s{at}", **step} for at, step in enumerate(steps)]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(nodes)]
    return json.dumps(
        {"language": level, "policy": {"labels": labels}, "nodes": nodes, "edges": edges}
    ).encode()


def node(effect: str, code: str = "42") -> NodeStepTypes:
    return NodeStepTypes({"code": code}, WorkerCapabilities(step_types={"own": effect}))


@both_levels
def test_every_segment_gets_the_labels_beside_its_own_and_stays_as_it_is(level: int) -> None:
    steps = ONE, ONE, {**ONE, "policy": {"labels": {"zone": "b"}, "queue": "gpu"}}
    labelled, plain = (language_compiler()(chain(level, *steps, labels=each)) for each in (ON, None))
    first, second = (segment.policy for segment in labelled.control.segments)
    assert first is not None
    assert second is not None
    assert (first.labels, second.labels, second.queue) == (ON, {**ON, "zone": "b"}, "gpu")
    assert [replace(each, policy=None) for each in labelled.control.segments] == [
        replace(each, policy=None) for each in plain.control.segments
    ]


@both_levels
def test_a_step_cannot_require_another_value_than_its_workflow(level: int) -> None:
    with pytest.raises(LoadError, check=transcribed("nodes[0].policy.labels", "code", "'41'")):
        load(chain(level, {**ONE, "policy": {"labels": {"code": "41"}}}))
    load(chain(level, {**ONE, "policy": {"labels": {"prefer:zone": "a"}}}, labels={"prefer:zone": "b"}))


@pytest.mark.parametrize(("level", "labels"), [(None, ON), (1, ["red"]), (1, {"code": 42})])
def test_v1_ignores_a_possible_editor_key_and_warns(level: int | None, labels: Any) -> None:
    plan = compile_plan(load(chain(level, ONE, labels=labels)))
    assert plan.segments[0].policy is None
    assert [each.path for each in findings_of(plan)] == ["policy.labels"]


@both_levels
def test_a_leader_without_the_code_derives_the_same_plan_as_a_node_with_it(level: int) -> None:
    wait = {"type": "delay", "data": {"duration": "1s"}}
    kinds = [ONE, OWN, wait, {**OWN, "policy": {"effect": "pure"}}, {**OWN, "policy": {"timeout_s": 1}}]
    kinds += [{"type": "task", "data": {"step": "own"}}] * (level - 1)
    for steps in product(kinds, repeat=3):
        text = chain(level, *steps)
        compiled = language_compiler()(text)
        for effect in EFFECTS:
            there = compile_plan(
                load(text, registry={**V1_STEP_TYPES, "own": placeholder_step_type("own", effect)})
            )
            assert (
                with_declared_effects(compiled.control, compiled.python_steps, [node(effect)])
                == there.control()
            ), steps


@pytest.mark.parametrize(
    ("nodes", "effect"),
    [
        ([node("read"), node("write", "41")], "read"),
        ([node("pure"), node("write")], "write"),
        ([node("pure", "41")], "write"),
    ],
)
def test_a_step_is_repeated_only_if_all_nodes_with_the_labels_allow_it(
    nodes: list[NodeStepTypes], effect: str
) -> None:
    compiled = language_compiler()(chain(2, OWN))
    assert with_declared_effects(compiled.control, compiled.python_steps, nodes).segments[0].effect == effect


def test_a_step_that_writes_in_the_new_code_is_not_hedged() -> None:
    compiled = language_compiler()(chain(2, {**OWN, "policy": {"hedge": True}}))
    with_declared_effects(compiled.control, compiled.python_steps, [node("read")])
    with pytest.raises(RequestInvalid, check=transcribed()):
        with_declared_effects(compiled.control, compiled.python_steps, [node("write")])


def test_code_that_hangs_opens_no_breaker_for_other_code() -> None:
    compiled = language_compiler()(chain(2, OWN))
    assert destinations(compiled.payload, compiled.control) == (("own", "code=42"),)
    compiled = language_compiler()(chain(1, {**OWN, "policy": {"labels": ON}}, labels=None))
    assert destinations(compiled.payload, compiled.control) == (("own", ""),)


def test_on_changes_nothing_but_its_labels() -> None:
    rest = '"nodes":[{"a": -0, "a": 1e400, "}": 1.10}],"x":1,"x":2}'
    assert with_node_labels("{" + rest, ON) == '{"language":1,"policy":{"labels":{"code":"42"}},' + rest
    policy = {"rate": {"per_second": 1}, "labels": {"code": "41", "zone": "b"}}
    changed = with_node_labels(json.dumps({"language": 2, "policy": policy}, indent=2), ON)
    assert json.loads(changed) == {"language": 2, "policy": policy | {"labels": {**ON, "zone": "b"}}}
    assert with_node_labels("{ }", {}) == "{ }"


@pytest.mark.parametrize("text", ["[]", '{"policy": "strict"}', '{"policy": {"labels": {"a": 1}}}'])
def test_on_overwrites_nothing_else(text: str) -> None:
    with pytest.raises(exits.Stop, match="--on"):
        with_node_labels(text, ON)
