"""Tests for validation warnings about `parse` and `format`."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from node.language.analysis.lint import lint_workflow
from node.language.loading.loader import load
from node.language.plan import compile_plan
from tests.transcripts import transcribed


def warnings(*steps: tuple[str, str, dict[str, Any]], handle: str | None = None) -> dict[str, str]:
    nodes = [{"id": "text", "type": "text_input", "data": {"text": "x"}}]
    nodes += [{"id": step_id, "type": kind, "data": data} for step_id, kind, data in steps]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(nodes)]
    edges[-1]["sourceHandle"] = handle
    plan = compile_plan(load({"language": 2, "nodes": nodes, "edges": edges}))
    return {found.path: found.message for found in lint_workflow(plan)}


ROWS = ("rows", "parse", {"input_type": "CSV"})
TYPED = ("rows", "parse", {"input_type": "csv", "types": {"qty": "number"}})


@pytest.mark.parametrize(
    ("kind", "data", "counts"),
    [
        ("filter", {"condition": "item.qty > 5"}, True),
        ("filter", {"condition": "item.zip == 1067"}, True),
        ("filter", {"condition": "item.name == 'a-b > c'"}, False),
        ("group_by", {"field": "name", "aggregate": "sum", "value_field": "qty"}, True),
        ("expression", {"expression": "sum(input.map(r => r.qty))"}, True),
        ("expression", {"expression": "input.map(r => r.qty)"}, False),
        ("expression", {"expression": "input.map(r => number(r.qty) * 2)"}, False),
        ("expression", {"expression": "node.rows[0].qty * 2"}, True),
    ],
)
def test_arithmetic_on_an_untyped_column_suggests_declaring_types(kind: str, data: Any, counts: bool) -> None:
    found = warnings(ROWS, ("next", kind, data))
    assert list(found) == ["nodes[1].data"] * counts
    assert list(found.values()) == [transcribed("'next'", "types")] * len(found)
    assert warnings(TYPED, ("next", kind, data)) == {}


def test_rows_are_followed_through_steps_that_hand_them_on() -> None:
    few = ("few", "filter", {"condition": "item.name != ''"})
    assert warnings(ROWS, few, ("n", "expression", {"expression": "input.filtered[0].qty * 2"}))
    assert warnings(ROWS, few, ("n", "expression", {"expression": "input.output_count * 2"})) == {}
    each = ("each", "for_each", {})
    assert warnings(ROWS, each, ("n", "expression", {"expression": "item.qty * 2"}), handle="item")


def test_unknown_formats_and_ineffective_options() -> None:
    assert warnings(("p", "parse", {"input_type": "PDF"}))["nodes[1].data.input_type"].startswith(
        "'p' will fail: 'PDF' is"
    )
    assert warnings(("p", "parse", {"input_type": "json", "types": {}})) == {
        "nodes[1].data.types": transcribed("CSV, EXCEL, TSV, XML", "JSON")
    }
    assert warnings(("f", "format", {"output_type": "YAML", "pretty_print": True})).keys() == {
        "nodes[1].data.pretty_print"
    }
    assert warnings(("f", "format", {"output_type": "{{ 'CSV' }}", "delimiter": ";"})) == {}


def test_output_without_a_header_should_declare_its_columns() -> None:
    bare = {"output_type": "CSV", "include_headers": False}
    assert warnings(("f", "format", bare))["nodes[1].data"] == transcribed()
    assert warnings(("f", "format", {**bare, "columns": ["a"]})) == {}
