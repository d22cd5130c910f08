"""An error edge that has lost its port, and a loop that starts at its end, are refused."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.coordinator.payload_validation import check_payload


def problem_paths(steps: dict[str, tuple[str, dict[str, Any]]], edges: str) -> list[str]:
    """Validate a workflow whose edges are written as `source>target` or `source:port>target`."""
    nodes = [{"id": name, "type": kind, "data": data} for name, (kind, data) in steps.items()]
    pairs = [(*each.split(">")[0].partition(":")[::2], each.split(">")[1]) for each in edges.split()]
    listed = [{"source": source, "sourceHandle": port or None, "target": to} for source, port, to in pairs]
    report = check_payload(json.dumps({"language": 2, "nodes": nodes, "edges": listed}))
    return [each.path for each in report.problems]


@pytest.mark.parametrize(
    ("handler", "edges", "is_refused"),
    [
        ("1", "a>alert a>b b>c b:error>alert", True),
        ("input.error.code ?? ''", "b>alert a>b b>c a:error>alert", True),
        ("1", "a:always>alert a>b b>c b:error>alert", False),
        ("1", "b>alert a>b b>c a:error>alert", False),
        ("input.error.code ?? ''", "c>alert a>b b>c a:error>alert", False),
        ("input.error.code ?? ''", "b>alert a>b b>c b:error>alert", False),
    ],
)
def test_an_edge_to_an_error_handler_must_name_its_port(handler: str, edges: str, is_refused: bool) -> None:
    steps = dict.fromkeys("abc", ("http", {"url": "https://shop.example"}))
    found = problem_paths({**steps, "alert": ("expression", {"expression": handler})}, edges)
    assert found == (["edges[0]"] if is_refused else [])


@pytest.mark.parametrize(
    ("cursor", "condition", "is_refused"),
    [
        (None, "input.after != null", True),
        (None, "after != null", True),
        ("", "input.after != null", False),
        (None, "index == 0 || input.after != null", False),
    ],
)
def test_a_loop_must_not_start_with_the_null_that_ends_it(
    cursor: Any, condition: str, is_refused: bool
) -> None:
    steps = {
        "start": ("set", {"values": {"after": cursor}}),
        "pages": ("while_loop", {"condition": condition}),
        "page": ("http", {"url": "https://shop.example"}),
    }
    found = problem_paths(steps, "start>pages pages:body>page")
    assert found == (["nodes[1].data.condition"] if is_refused else [])
