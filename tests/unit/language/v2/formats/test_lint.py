"""Tests for the checks of `parse` and `format` at registration."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.v2.formats.lint import check_format_steps
from tests.transcripts import transcribed


def issues(kind: str, data: dict[str, Any]) -> dict[str, str]:
    nodes = [
        {"id": "text", "type": "text_input", "data": {"text": "x"}},
        {"id": "p", "type": kind, "data": data},
    ]
    plan = compile_plan(load({"language": 2, "nodes": nodes, "edges": [{"source": "text", "target": "p"}]}))
    return {found.path: found.message for found in check_format_steps(plan)}


@pytest.mark.parametrize(
    ("kind", "data", "field"),
    [
        ("parse", {"input_type": "PDF"}, "input_type"),
        ("parse", {"input_type": "json", "types": {"zip": "text"}}, "types"),
        ("parse", {"input_type": "YAML", "header": 0}, "header"),
        ("parse", {"delimiter": "semicolon"}, "delimiter"),
        ("format", {"output_type": "JSONL", "pretty_print": True}, "pretty_print"),
        ("format", {"output_type": "TSV", "delimiter": ";"}, "delimiter"),
    ],
)
def test_an_unknown_format_or_an_ignored_option_is_a_mistake(
    kind: str, data: dict[str, Any], field: str
) -> None:
    assert issues(kind, data) == {f"nodes[1].data.{field}": transcribed()}


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        ("parse", {"input_type": "CSV"}),
        ("parse", {"input_type": "JSON", "types": {}}),
        ("parse", {"delimiter": "{{ inputs.delimiter }}"}),
        ("format", {"output_type": "{{ 'CSV' }}", "delimiter": ";"}),
        ("format", {"output_type": "CSV", "include_headers": False, "pretty_print": False}),
        ("format", {"output_type": "YAML", "pretty_print": True}),
        ("format", {"output_type": "TSV", "delimiter": "tab"}),
    ],
)
def test_options_that_do_what_they_say_are_accepted(kind: str, data: dict[str, Any]) -> None:
    assert issues(kind, data) == {}
