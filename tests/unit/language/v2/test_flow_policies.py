"""Tests for parsing and validating the `fairness`, `concurrency` and `rate` policies."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.messages import Concurrency, Fairness, RateLimit
from node.language.plan import compile_plan
from node.language.steps.registry import V1_STEP_TYPES
from tests.transcripts import transcribed


def payload(policy: dict[str, Any], *, language: int = 2) -> dict[str, Any]:
    step = {"id": "a", "type": "number", "data": {"value": 1}, "policy": policy}
    return {"language": language, "nodes": [step], "edges": []}


def problems(policy: dict[str, Any], *, language: int = 2) -> dict[str, str]:
    with pytest.raises(LoadError) as refused:
        load(payload(policy, language=language), registry=V1_STEP_TYPES)
    return {problem.path: problem.message for problem in refused.value.problems}


def test_policies_reach_the_plan_with_their_defaults():
    policy = {
        "fairness": {"key": "inputs.customer"},
        "concurrency": {"max": 3, "key": "'stripe/' + inputs.account", "on_full": "reject"},
        "rate": {"per_second": 0.5},
    }
    found = compile_plan(load(payload(policy), registry=V1_STEP_TYPES)).control().segments[0].policy
    assert found is not None
    assert found.fairness == Fairness("inputs.customer", 1.0)
    assert found.concurrency == Concurrency(3, "'stripe/' + inputs.account", "reject")
    assert found.rate == RateLimit(0.5, None, 1)


@pytest.mark.parametrize(
    ("policy", "place", "message"),
    [
        ({"concurrency": {"key": "inputs.a"}}, "concurrency.max", transcribed()),
        ({"concurrency": {"max": 0}}, "concurrency.max", transcribed()),
        (
            {"concurrency": {"max": 1, "on_full": "drop"}},
            "concurrency.on_full",
            transcribed(),
        ),
        ({"concurrency": {"max": 1, "maximum": 2}}, "concurrency.maximum", transcribed()),
        ({"concurrency": 3}, "concurrency", transcribed()),
        ({"concurrency": {"max": 1, "key": "inputs."}}, "concurrency.key", transcribed()),
        ({"concurrency": {"max": 1, "key": "node.b.x"}}, "concurrency.key", transcribed("node.b")),
        ({"fairness": {"key": "input.x"}}, "fairness.key", transcribed("input")),
        (
            {"fairness": {"key": "hour(inputs.at, 'Asia/Bangkok')"}},
            "fairness.key",
            transcribed("hour"),
        ),
        ({"fairness": {"key": ""}}, "fairness.key", transcribed("1000")),
        ({"fairness": {"weight": 0}}, "fairness.weight", transcribed("0.001")),
        ({"rate": {"burst": 5}}, "rate.per_second", transcribed()),
        ({"rate": {"per_second": 0}}, "rate.per_second", transcribed("1e-06")),
        ({"rate": {"per_second": 1, "burst": 0}}, "rate.burst", transcribed()),
    ],
)
def test_an_invalid_policy_is_rejected_with_its_path(policy, place, message):
    found = problems(policy)
    assert list(found) == [f"nodes[0].policy.{place}"]
    assert found[f"nodes[0].policy.{place}"] == message


def test_v1_rejects_flow_policies():
    [message] = problems({"concurrency": {"max": 1}}, language=1).values()
    assert message == transcribed()


def test_a_whole_workflow_has_limits_of_its_own():
    policy = {"concurrency": {"key": "inputs.a", "max": 2}, "rate": {"per_second": 1}}
    found = compile_plan(load({**payload({}), "policy": policy}, registry=V1_STEP_TYPES)).control()
    assert (found.concurrency, found.rate) == (Concurrency(2, "inputs.a"), RateLimit(1.0))


@pytest.mark.parametrize(
    ("policy", "place"),
    [
        ({"priority": 3}, "policy.priority"),
        ({"concurrency": {}}, "policy.concurrency.max"),
        ({"rate": {"per_second": 1, "key": "node.a"}}, "policy.rate.key"),
        ([], "policy"),
    ],
)
def test_invalid_workflow_limits_are_rejected(policy: Any, place: str):
    with pytest.raises(LoadError) as refused:
        load({**payload({}), "policy": policy}, registry=V1_STEP_TYPES)
    assert [problem.path for problem in refused.value.problems] == [place]


@pytest.mark.parametrize(
    ("step", "allowed"),
    [
        ({"type": "expression", "data": {"expression": "1"}}, True),
        ({"type": "http", "data": {"url": "http://x/"}}, True),
        ({"type": "http", "data": {"url": "http://x/", "method": "POST"}}, False),
        ({"type": "delay", "data": {"duration": "1s"}}, False),
    ],
)
def test_only_pure_and_read_steps_may_be_hedged(step: dict[str, Any], allowed: bool):
    document = {"language": 2, "nodes": [{"id": "a", **step, "policy": {"hedge": True}}]}
    definition = load(document, registry=V1_STEP_TYPES)
    if allowed:
        policy = compile_plan(definition).control().segments[0].policy
        assert policy is not None
        assert policy.hedge
        return
    with pytest.raises(LoadError) as refused:
        compile_plan(definition)
    assert [problem.path for problem in refused.value.problems] == ["nodes[0].policy.hedge"]
