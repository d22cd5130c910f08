"""A call of a function that the last release lacks is found wherever a workflow can have an expression."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.coordinator.compiler import language_compiler
from node.schema.feature_levels import LEVEL_0_24

CALL = "raw(inputs.id)"
NUMBER = {"id": "a", "type": "number", "data": {"value": 1}}
LIMIT = {"concurrency": {"max": 1, "key": CALL}}
LOOP = {
    "nodes": [
        {"id": "each", "type": "for_each", "data": {"items": [1]}, "subject": "raw(item)"},
        NUMBER,
    ],
    "edges": [{"source": "each", "target": "a", "sourceHandle": "item"}],
}
USES: dict[str, dict[str, Any]] = {
    "nodes[0].data": {"nodes": [{"id": "a", "type": "expression", "data": {"expression": CALL}}]},
    "nodes[0].policy.concurrency.key": {"nodes": [NUMBER | {"policy": LIMIT}]},
    "nodes[0].subject": LOOP,
    "policy.concurrency.key": {"policy": LIMIT},
    "subject": {"subject": CALL},
    "facts.signed": {"facts": {"signed": CALL}},
}


@pytest.mark.parametrize("path", USES)
def test_a_call_anywhere_in_a_workflow_needs_the_new_feature_level(path: str) -> None:
    def paths(payload: str) -> list[str]:
        return [need.path for need in language_compiler()(payload.encode()).needs if need.level == LEVEL_0_24]

    payload = json.dumps({"language": 2, "nodes": [NUMBER], **USES[path]})
    assert paths(payload) == [path]
    assert paths(payload.replace("raw(", "sha256(")) == []


def test_facts_are_checked_in_a_workflow_with_a_very_long_integer() -> None:
    payload = json.dumps({"language": 2, "nodes": [NUMBER], "x": "LONG", **USES["facts.signed"]})
    compiled = language_compiler()(payload.replace('"LONG"', "1" * 5000).encode())
    assert [need.path for need in compiled.needs] == ["facts.signed"]
