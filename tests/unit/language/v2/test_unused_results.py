"""A workflow is refused if a step's second input, or the result of a validation, would certainly be lost."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.analysis.mistakes import find_mistakes
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.steps.base import StepParameters, StepType
from node.language.steps.registry import V1_STEP_TYPES

URL = {"url": "https://shop.example"}
REGISTRY = dict(V1_STEP_TYPES) | {
    name: StepType(name, (), "write", print, parameters=StepParameters(name, "", False, (), False))
    for name in ("first", "all")
}
STEPS: dict[str, tuple[str, dict[str, Any]]] = {
    **dict.fromkeys("abc", ("expression", {"expression": "[1]"})),
    "first": ("first", {}),
    "all": ("all", {}),
    "if": ("condition", {"condition": "inputs.x"}),
    "get": ("http", URL),
    "post": ("http", {**URL, "method": "POST"}),
    "wait": ("delay", {"duration": "1s"}),
    "csv": ("format", {"output_type": "CSV"}),
    "loop": ("for_each", {}),
    "join": ("join", {"join_strategy": "all"}),
    "echo": ("expression", {"expression": "input"}),
    "both": ("expression", {"expression": "input + node.b"}),
    "check": ("schema_validator", {"schema": {"type": "object"}}),
    "strict": ("schema_validator", {"schema": {"type": "object"}, "strict": True}),
    "send": ("http", {**URL, "method": "POST", "body": ["{{ input.data }}", "{{ node.check.data }}"]}),
    "valid": ("expression", {"expression": "valid"}),
    "later": ("expression", {"expression": "node.check.errors"}),
}


def refused(graph: str) -> list[str]:
    """Return the steps with a mistake, in a graph of edges such as `source>target` or `source:port>target`."""
    edges = []
    for edge in graph.split():
        start, target = edge.split(">")
        source, _, port = start.partition(":")
        edges.append({"source": source, "target": target} | ({"sourceHandle": port} if port else {}))
    ids = list(dict.fromkeys(edge[end] for edge in edges for end in ("source", "target")))
    nodes = [{"id": each, "type": STEPS[each][0], "data": STEPS[each][1]} for each in ids]
    mistakes = find_mistakes(
        compile_plan(load({"language": 2, "nodes": nodes, "edges": edges}, registry=REGISTRY))
    )
    return [ids[int(each.path.removeprefix("nodes[").partition("]")[0])] for each in mistakes]


@pytest.mark.parametrize(
    ("graph", "step"),
    [
        ("a>csv b>csv", "csv"),
        ("a>first b>first", "first"),
        ("a>loop b>loop loop:item>c", "loop"),
        ("a>echo get>echo", "echo"),
        ("post>csv post>b b>csv", "csv"),
        ("if:true>a if:true>b a>csv b>csv", "csv"),
        ("a>check check>post", "check"),
        ("a>check check>send", "check"),
    ],
)
def test_a_lost_result_is_refused(graph: str, step: str) -> None:
    assert refused(graph) == [step]


@pytest.mark.parametrize(
    "graph",
    [
        "a>csv post>csv",
        "a>csv wait>csv",
        "a>csv post>b b>csv",
        "a>csv b>strict strict>csv",
        "a>csv b>csv b>post",
        "a>both b>both",
        "a>join b>join",
        "a>all b>all",
        "a>post get>post",
        "if:true>a if:false>b a>csv b>csv",
        "if:true>a a>csv b>csv",
        "get:error>post get>csv b>csv",
        "a>check",
        "a>strict strict>post",
        "a>check check>echo",
        "a>check check>valid",
        "a>check check>post post>later",
    ],
)
def test_ordering_edges_fallbacks_and_results_that_are_read_are_valid(graph: str) -> None:
    assert refused(graph) == []
