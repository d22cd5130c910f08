"""A fallback does not hide a misspelled name."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.coordinator.payload_validation import check_payload
from node.language.v2.lint import fallbacks

SOURCES: dict[str, dict[str, Any]] = {
    "set": {
        "type": "set",
        "data": {"values": {"total": 1, "home": {"city": "Ubon"}, "rest": "{{ inputs.rest }}"}},
    },
    "cache": {"type": "cache", "data": {"cache_op": "get", "cache_key": "k"}},
    "approval": {"type": "approval", "data": {"form": {"worth": {"type": "number"}}}},
    "http": {"type": "http", "data": {"url": "https://shop.example"}},
}


def problems_of(source: str, port: str | None, expression: str) -> list[str]:
    nodes = [
        {"id": "a", **SOURCES[source]},
        {"id": "b", "type": "expression", "data": {"expression": expression}},
    ]
    edges = [{"source": "a", "target": "b", "sourceHandle": port}]
    report = check_payload(
        json.dumps({"language": 2, "inputs": {"rest": {}}, "nodes": nodes, "edges": edges})
    )
    return [each.message for each in report.problems]


@pytest.mark.parametrize(
    ("source", "port", "expression", "meant"),
    [
        ("http", None, "inptu.total ?? 0", "input"),
        ("http", None, "Inputs?.total", "inputs"),
        ("http", None, "default(nde.a.total, 0)", "node"),
        ("http", None, "input.map(row => trim(roww.name) ?? '')", "row"),
        ("http", None, "input.map(r => rr.name ?? '')", "r"),
        ("http", "error", "input.error.staus ?? 0", "status"),
        ("set", None, "input.totla ?? 0", "total"),
        ("set", None, "totla ?? 0", "total"),
        ("set", None, "node.a.home['City'] ?? ''", "city"),
        ("cache", None, "input.valeu.count ?? 0", "value"),
        ("approval", "approved", "node.a.yb ?? null", "by"),
        ("approval", "approved", "node.a.b ?? null", "by"),
        ("cache", None, "input.rest ?? 0", "inputs.rest"),
        ("approval", "approved", "input?.wroth", "worth"),
    ],
)
def test_a_misspelled_name_with_a_fallback_is_refused(
    source: str, port: str | None, expression: str, meant: str
) -> None:
    (problem,) = problems_of(source, port, expression)
    assert f"did you mean {meant!r}?" in problem


@pytest.mark.parametrize(
    ("source", "port", "expression"),
    [
        ("http", None, "input.Email ?? input.email"),
        ("http", None, "nodes ?? note ?? code ?? []"),
        ("http", None, "Item.name + (input.Item.title ?? '')"),
        ("http", None, "input.rows.map((row, i) => rows[i] ?? id ?? row)"),
        ("http", "error", "input.error.body.cod ?? 0"),
        ("set", None, "input.rest.totla ?? input.other ?? total"),
        ("cache", None, "input.value.valeu ?? node.a.error ?? 0"),
        ("approval", "approved", "input.worth ?? input.claimed_by ?? null"),
    ],
)
def test_a_name_that_can_exist_is_accepted(source: str, port: str | None, expression: str) -> None:
    assert problems_of(source, port, expression) == []


def test_the_comparisons_of_all_steps_share_one_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    searched: list[int] = []
    monkeypatch.setattr(
        fallbacks, "likely_spelling", lambda _name, names, _chars: searched.append(len(names))
    )
    monkeypatch.setitem(
        SOURCES, "set", {"type": "set", "data": {"values": {f"v{at}": 1 for at in range(900)}}}
    )
    assert problems_of("set", None, "[" + ",".join(f"q{at}??0" for at in range(400)) + "]") == []
    assert fallbacks.parsed_chars_max / 2 < sum(searched) <= fallbacks.parsed_chars_max
