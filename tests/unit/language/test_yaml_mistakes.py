"""YAML that would lose a part of what its author wrote is refused, and similar YAML that is right is accepted."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml

from node.coordinator.payload_validation import check_payload
from node.language.loading import yaml_parser
from node.language.loading.source import SourceInvalid, check_yaml_workflow, read_source

HEAD = "language: 2  # größe 😀\nedges:\nnodes:\n- id: a\n  data:\n    "


@pytest.fixture(params=["CSafeLoader", "SafeLoader"], autouse=True)
def parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The checks use the parser's offsets into the text, so both parsers are tested."""
    monkeypatch.setattr(yaml_parser, "_PARSER", getattr(yaml, request.param, yaml.SafeLoader))


def data_of(text: str) -> Any:
    return check_yaml_workflow(read_source(HEAD + text)).value["nodes"][0]["data"]


@pytest.mark.parametrize(
    ("text", "line", "correction"),
    [
        ("condition: ! inputs.ok", 6, "quotes"),
        ("condition: ! (inputs.amount > 10)", 6, "quotes"),
        ("note: order #{{ inputs.id }}", 6, "quotes"),
        ("note: order #12", 6, "quotes"),
        ("note: sent to #sales by {{ inputs.name }}", 6, "quotes"),
        ("body: {amount: 12,50}", 6, "12.50"),
        ("body: {note: one, two, n: 1}", 6, "quotes"),
        ("body: {n:1}", 6, "key: value"),
        ("body:", 6, "null"),
        ("body:\n    amount: 5", 6, "indent"),
        ("body:\n      amount:\n      order: A1", 7, "null"),
        ("body: {amount: }", 6, "null"),
        ("channel: #sales", 6, "quotes"),
        ("rows:\n    - 1\n    -\n    - 3", 8, "null"),
    ],
)
def test_a_lost_value_is_refused_with_its_line(text: str, line: int, correction: str) -> None:
    with pytest.raises(SourceInvalid) as refused:
        data_of(text)
    assert refused.value.position is not None
    assert (refused.value.position.line, correction in refused.value.message) == (line, True)


@pytest.mark.parametrize(
    ("text", "data"),
    [
        ("", None),
        ('condition: "! inputs.ok"', {"condition": "! inputs.ok"}),
        ("condition: a && ! b", {"condition": "a && ! b"}),
        ('note: "order #{{ id }}" #1', {"note": "order #{{ id }}"}),
        ("note: order # {{ id }}", {"note": "order"}),
        ("note: order #comment", {"note": "order"}),
        ("note: order#12", {"note": "order#12"}),
        ("note: |\n      order #12\n", {"note": "order #12\n"}),
        ("id: first #1", {"id": "first"}),
        ("tries: 3 #3 is enough", {"tries": 3}),
        ("body: #{{ old }}\n      n: 1", {"body": {"n": 1}}),
        (
            "body: {a: null, b: ~, c: '', d : [12,50],}",
            {"body": {"a": None, "b": None, "c": "", "d": [12, 50]}},
        ),
        ("label:\n    '_note' :", {"label": None, "_note": None}),
    ],
)
def test_similar_yaml_is_accepted(text: str, data: Any) -> None:
    assert data_of(text) == data


def test_data_follows_the_specification() -> None:
    text = "a: ! b\nc: d #1\ne: {f}\nnodes: [{}]\nedges: [{sourceHandle: true}]"
    assert json.loads(yaml_parser.read_yaml(text, is_data=True).json) == yaml.safe_load(text)


def test_an_unquoted_boolean_names_a_port() -> None:
    source = read_source("""
language: 2
nodes:
- {id: a, type: switch, data: {cases: [{when: "1 > 2", output_path: true}, {is_default: true, output_path: False}]}}
- {id: b, type: set, data: {values: {sourceHandle: true}}}
edges:
- {source: a, sourceHandle: true, target: b}
- {source: a, sourceHandle: false, target: b}
""")
    workflow = json.loads(source.json)
    assert [edge["sourceHandle"] for edge in workflow["edges"]] == ["true", "false"]
    assert workflow["nodes"][0]["data"]["cases"][1] == {"is_default": True, "output_path": "false"}
    assert workflow["nodes"][1]["data"]["values"] == {"sourceHandle": True}
    assert not check_payload(source.json).problems
