"""A placeholder in the syntax of another tool is refused, because it would be sent as written."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.analysis.mistakes import find_mistakes
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.steps.base import StepParameters, StepType
from node.language.steps.registry import V1_STEP_TYPES

URL = "https://shop.example/"


def refused(kind: str, data: dict[str, Any], registry: Any = V1_STEP_TYPES) -> list[str]:
    workflow = {"language": 2, "nodes": [{"id": "a", "type": kind, "data": data}]}
    mistakes = find_mistakes(compile_plan(load(workflow, registry=registry)))
    return [each.path.removeprefix("nodes[0].data.") for each in mistakes]


@pytest.mark.parametrize(
    ("data", "paths"),
    [
        ({"url": URL + "${{ inputs.id }}"}, ["url"]),
        ({"url": URL + "${inputs.id}"}, ["url"]),
        ({"url": URL + "{item.id}"}, ["url"]),
        ({"body": {"a": ["{ inputs.id }"], "b": "{node.a.id}"}}, ["body.a[0]", "body.b"]),
        ({"headers": {"Authorization": "Bearer ${{ secrets.token }}"}}, ["headers.Authorization"]),
        ({"url": URL + '{{ "$" }}{{ inputs.id }}?$top={{ inputs.n }}'}, []),
        ({"body": 'Pay ${{ inputs.price }}, ${HOME}, {node.js}, {item.id} or {{ "{" }}inputs.id}'}, []),
        ({"label": "{inputs.id}"}, []),
    ],
)
def test_only_foreign_placeholders_are_refused(data: dict[str, Any], paths: list[str]) -> None:
    assert refused("http", {"url": URL, "method": "POST", **data}) == paths


def test_code_is_exempt() -> None:
    schema = {"properties": {"code": {"type": "string", "x-code": True}, "note": {"type": "string"}}}
    parameters = StepParameters("none", "", True, ("code", "note"), False, schema=schema, code=("code",))
    script = StepType("script", (), "pure", print, parameters=parameters)
    data = dict.fromkeys(("code", "note"), "`${inputs.id}`")
    assert refused("script", data, {**V1_STEP_TYPES, "script": script}) == ["note"]
    assert refused("expression", {"expression": "'{inputs.id}'"}) == []
