"""Tests that the version 2 loader reports every problem with its path."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import pytest

from node.language.definition import Definition, LoadError
from node.language.loading.loader import load
from node.language.steps.base import StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.expressions.templates import StepData
from tests.transcripts import Transcribed, transcribed


def node(step_id: str, kind: str, **data: Any) -> dict[str, Any]:
    return {"id": step_id, "type": kind, "data": data}


def define(*nodes: Any, edges: Any = (), own: dict[str, StepType] | None = None, **more: Any) -> Definition:
    payload = {"language": 2, "nodes": list(nodes), "edges": list(edges), **more}
    return load(payload, registry={**V1_STEP_TYPES, **(own or {})})


def problems(*nodes: Any, edges: Any = (), **more: Any) -> dict[str, str]:
    with pytest.raises(LoadError) as refused:
        define(*nodes, edges=edges, **more)
    return {problem.path: problem.message for problem in refused.value.problems}


@pytest.mark.parametrize(
    ("data", "path", "message"),
    [
        (node("a", "switch", cases=[None]), "cases", transcribed("when")),
        (node("a", "switch", cases=[]), "cases", transcribed()),
        (node("a", "switch", cases=[{"when": "true"}]), "cases", transcribed("0", "output_path")),
        (node("a", "switch", cases=[{"when": "1 +", "output_path": "p"}]), "cases", transcribed("0", "when")),
        (node("a", "switch", cases=[{"when": None, "output_path": "p"}]), "cases", transcribed("0", "when")),
        (
            node("a", "switch", cases=[{"is_default": True}, {"when": "true", "output_path": "p"}]),
            "cases",
            transcribed(),
        ),
        (node("a", "switch", cases=[{"is_default": 1}]), "cases", transcribed()),
        (node("a", "switch", cases=[{"is_default": True, "output_path": 5}]), "cases", transcribed()),
        (node("a", "expression"), "expression", transcribed()),
        (node("a", "expression", expression="input +"), "expression", transcribed()),
        (node("a", "expression", expression="{{ input }}"), "expression", transcribed("{{ }}")),
        (node("a", "expression", expression=5), "expression", transcribed()),
        (node("a", "map"), "expression", transcribed("expression", "field")),
        (node("a", "filter", conditon="true", condition="true"), "conditon", transcribed("'condition'")),
        (node("a", "reverse", zzz=1), "zzz", transcribed()),
        (node("a", "sort", order="up"), "order", transcribed("asc", "desc")),
        (node("a", "delay", duration="soon"), "duration", transcribed()),
        (node("a", "delay", duration="-5s"), "duration", transcribed()),
        (node("a", "delay", duration=-1), "duration", transcribed()),
        (node("a", "delay", duration=True), "duration", transcribed()),
        (node("a", "set", values="x"), "values", transcribed()),
        (node("a", "set", values={"x": "{{ input"}), "values", transcribed()),
        (node("a", "log", message="{{ 1 + }}"), "message", transcribed()),
        (node("a", "for_each", max_concurrency=1.5), "max_concurrency", transcribed()),
        (node("a", "for_each", max_concurrency=0), "max_concurrency", transcribed("1")),
        (node("a", "rate_limiter", max_requests=0, per_duration="1s"), "max_requests", transcribed("1")),
        (node("a", "rate_limiter", max_requests=1, per_duration=0), "per_duration", transcribed()),
        (node("a", "throttle", requests_per_second=0), "requests_per_second", transcribed()),
        (node("a", "retry", max_attempts="{{ inputs.n }}"), "max_attempts", transcribed()),
        (node("a", "retry", max_attempts=0), "max_attempts", transcribed("1")),
        (node("a", "retry", max_attempts=10**9), "max_attempts", transcribed()),
        (node("a", "timeout", timeout="{{ inputs.t }}"), "timeout", transcribed()),
        (node("a", "timeout", timeout=0), "timeout", transcribed()),
        (node("a", "task", step="{{ input }}"), "step", transcribed()),
        (node("a", "task", step="unheard"), "step", transcribed("unheard")),
        (node("a", "context_constant", context_values=[{"value": 1}]), "context_values", transcribed("name")),
        (
            node("a", "context_constant", context_values=[{"value": "{{ 1 }}"}]),
            "context_values",
            transcribed("name"),
        ),
        (
            node("a", "context_constant", context_values="{{ inputs.v }}"),
            "context_values",
            transcribed("name"),
        ),
        (
            node("a", "context_constant", context_values=[{"name": "c", "type": 5}]),
            "context_values",
            transcribed("name"),
        ),
        (
            node("a", "context_constant", context_value=1),
            "context_values",
            transcribed("context_values", "context_name"),
        ),
        (node("a", "split", paths=[1]), "paths", transcribed()),
        (
            node("a", "delay", duration="5 minutes"),
            "duration",
            transcribed("5s", "1h30m", "3d", "2w", "5 minutes"),
        ),
        (node("a", "delay", duration="40000d"), "duration", transcribed("34722", "40000d")),
        (
            node("a", "rate_limiter", max_requests=1, per_duration="0s"),
            "per_duration",
            transcribed("1ms", "0s"),
        ),
        (node("a", "boolean_input", boolean_value="yes"), "boolean_value", transcribed()),
    ],
)
def test_a_fault_in_the_data_is_found_at_its_field(
    data: dict[str, Any], path: str, message: Transcribed
) -> None:
    found = problems(data)
    assert found[f"nodes[0].data.{path}"] == message


def test_missing_arguments_of_a_python_step_are_reported_at_load_time() -> None:
    def check(given: Mapping[str, Any]) -> None:
        if "to" not in given:
            raise ValueError("step type send needs to in the step's data")

    own = {"send": StepType("send", (), "write", lambda *_: None, check=check)}
    assert "nodes[0].data.args" in problems(node("a", "task", step="send", args={"too": 1}), own=own)
    assert "nodes[0].data.args" in problems(node("a", "task", step="send"), own=own)
    assert "nodes[0].data" in problems(node("a", "send", too=1), own=own)
    define(node("a", "send", to=1), node("b", "task", step="send", args={"to": "{{ input }}"}), own=own)


@pytest.mark.parametrize(
    ("bad", "path", "message"),
    [
        (None, "nodes[0]", transcribed()),
        ("x", "nodes[0]", transcribed()),
        ({}, "nodes[0].id", transcribed()),
        ({"id": 5}, "nodes[0].id", transcribed()),
        ({"id": "x" * 201}, "nodes[0].id", transcribed()),
        ({"id": "\0item"}, "nodes[0].id", transcribed()),
        ({"id": "a", "type": 5}, "nodes[0].type", transcribed()),
        ({"id": "a"}, "nodes[0].type", transcribed()),
        ({"id": "a", "type": "numbre"}, "nodes[0].type", transcribed("number")),
        ({"id": "a", "type": "q" * 5000}, "nodes[0].type", transcribed()),
        ({"id": "a", "type": "number", "data": []}, "nodes[0].data", transcribed()),
        ({"id": "a", "type": "number", "data": {"value": 1}, "policy": []}, "nodes[0].policy", transcribed()),
        (
            {"id": "a", "type": "number", "data": {"value": 1}, "policy": {"retry": {"max_attempts": 0}}},
            "nodes[0].policy.retry.max_attempts",
            transcribed(),
        ),
    ],
)
def test_a_fault_in_a_node_is_found_at_its_place(bad: Any, path: str, message: Transcribed) -> None:
    found = problems(bad)
    assert found[path] == message
    assert len(found[path]) < 500


@pytest.mark.parametrize(
    ("bad", "path", "message"),
    [
        (7, "edges[0]", transcribed()),
        ({"source": "a", "target": "bb"}, "edges[0].target", transcribed("'b'")),
        ({"source": None, "target": "b"}, "edges[0].source", transcribed()),
        ({"source": ["a"], "target": "b"}, "edges[0].source", transcribed()),
        ({"source": "a", "target": "b", "sourceHandle": 5}, "edges[0].sourceHandle", transcribed()),
    ],
)
def test_a_fault_in_an_edge_is_found_at_its_place(bad: Any, path: str, message: Transcribed) -> None:
    found = problems(node("a", "number", value=1), node("b", "log", message="x"), edges=[bad])
    assert found[path] == message


def test_all_problems_are_reported_at_once() -> None:
    found = problems(node("a", "number"), node("b", "expression", expression="("), {"id": "c", "type": "log"})
    assert set(found) == {"nodes[0].data.value", "nodes[1].data.expression", "nodes[2].data.message"}


def test_an_id_used_twice_is_a_problem() -> None:
    assert (
        problems(node("a", "number", value=1), node("a", "number", value=1))["nodes[1].id"] == transcribed()
    )


@pytest.mark.parametrize("key", ["nodes", "edges"])
def test_nodes_and_edges_are_arrays(key: str) -> None:
    with pytest.raises(LoadError, check=transcribed(key)):
        load({"language": 2, key: "x"})


def test_top_level_problems_have_paths_too() -> None:
    with pytest.raises(LoadError) as refused:
        load({"language": 2, "workflow_id": 5, "inputs": {"n": {"type": "numbr"}}})
    assert [problem.path for problem in refused.value.problems] == ["workflow_id", "inputs.n.type"]


def test_a_payload_wrong_in_a_thousand_places_is_refused_quickly_with_the_first_hundred() -> None:
    nodes = [{"id": f"step{at}", "type": "numbr"} for at in range(5000)]
    with pytest.raises(LoadError) as refused:
        load({"language": 2, "nodes": nodes})
    assert len(refused.value.problems) == 100


def test_a_number_past_all_floats_is_a_problem_and_no_crash() -> None:
    text = '{"language":2,"nodes":[{"id":"a","type":"number","data":{"value":1%s}}]}' % ("0" * 400)
    with pytest.raises(LoadError, check=transcribed()):
        load(text)


def test_numbers_are_floats_and_templates_and_expressions_are_compiled() -> None:
    definition = define(
        node("a", "set", values={"n": 1, "t": "{{ node.b.x + inputs.y }}"}, label="{{ no template")
    )
    data = definition.steps[0].data
    assert isinstance(data, StepData)
    assert type(data["values"]["n"]) is float
    assert [sorted(expression.nodes) for expression in data.expressions] == [["b"]]


def test_a_type_is_inferred_as_at_level_1() -> None:
    assert define({"id": "a", "data": {"value": 1}}).steps[0].type == "number"


@pytest.mark.parametrize(
    "data",
    [
        node("a", "find", expression="item > 1"),
        node("a", "partition", expression="item > 1"),
        node("a", "group_by", key_field="x"),
        node("a", "unique", by_field="x"),
        node("a", "delay", duration=0.5),
        node("a", "delay", duration="{{ inputs.pause }}"),
        node("a", "set", values={}, _note="editors keep things in fields that begin with _"),
        node("a", "http", url="{{ inputs.url }}", method="{{ inputs.method }}"),
    ],
)
def test_what_editors_and_templates_write_is_accepted(data: dict[str, Any]) -> None:
    assert define(data).steps[0].id == "a"


def test_steps_of_the_user_take_any_data_and_tasks_run_them() -> None:
    own = {"mine": StepType("mine", (), "write", lambda *_: None, needs_data=False)}
    steps = define(
        node("a", "mine", whatever={"x": "{{ input }}"}), node("b", "task", step="mine"), own=own
    ).steps
    assert [step.type for step in steps] == ["mine", "task"]


def test_the_handle_of_an_edge_may_be_written_as_condition_and_empty_means_none() -> None:
    nodes = [node("a", "condition", condition="true"), node("b", "log", message="x")]
    edges = [
        {"source": "a", "target": "b", "condition": "true"},
        {"source": "a", "target": "b", "sourceHandle": ""},
    ]
    assert [edge.handle for edge in define(*nodes, edges=edges).edges] == ["true", None]


def test_level_2_is_chosen_by_the_number_2_only() -> None:
    for language in ("2", 3, True, 2.5):
        with pytest.raises(LoadError, check=transcribed()):
            load(json.dumps({"language": language}))
