"""The error for a common mistake says what to write instead."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.coordinator.payload_validation import check_payload
from node.features.triggers.recurrence.rules import WhenInvalid, parse_rule
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from tests.unit.language.v2.step_runs import run_step

ORDER = {"id": "order", "type": "http", "data": {"url": "https://shop.example"}}
LOG = {"id": "c", "type": "log", "data": {"message": "done"}}


def second(kind: str, **data: Any) -> dict[str, Any]:
    return {"nodes": [ORDER, {"id": "b", "type": kind, "data": data}, LOG]}


@pytest.mark.parametrize(
    ("workflow", "correction"),
    [
        (second("http", url="https://shop.example", method="POST", body={}, amount=5), "into `body`"),
        (
            second("for_each", items="node.order.items")
            | {"edges": [{"source": "b", "sourceHandle": "item", "target": "c"}]},
            '"{{ node.order.items }}"',
        ),
        (second("set", values="node.order"), '"{{ node.order }}"'),
        (second("log", message="{{ node.ordr.id }}"), "'order'"),
        (second("log", message="{{ node.order.total | round }}"), "round(x)"),
        ({"nodes": [ORDER], "inputs": {"amount": {"requird": True}}}, "'required'"),
        (
            second("log", message="a") | {"edges": [{"from": "order", "to": "b"}]},
            '"source": ID, "target": ID',
        ),
        (
            second("log", message="a") | {"edges": [{"source": "b", "target": "c", "sourceHandle": True}]},
            '"true"',
        ),
        (second("if"), "condition"),
    ],
)
def test_a_refusal_has_the_correction(workflow: dict[str, Any], correction: str) -> None:
    problems = check_payload(json.dumps({"language": 2, **workflow})).problems
    assert any(correction in problem.message for problem in problems), problems


@pytest.mark.parametrize("expression", ["sum([{}])", "number({})", "{} * 2"])
def test_an_amount_that_only_a_parse_step_can_read_is_sent_there(expression: str) -> None:
    with pytest.raises(ExpressionError, match='"types"'):
        compile_expression(expression.format("'1.234,50 €'")).evaluate(ExpressionScope({}))
    rows = run_step("parse", {"input_type": "CSV", "types": {"sum": "number"}}, "id;sum\na;1.234,50 €\n")
    assert rows == [{"id": "a", "sum": 1234.5}]


@pytest.mark.parametrize("name", ["timezone", "timeZone", "time_zone", "tz"])
def test_another_name_for_the_zone_of_a_schedule_is_corrected(name: str) -> None:
    with pytest.raises(WhenInvalid, match="`zone`"):
        parse_rule({"cron": "0 2 * * *", name: "Europe/Berlin"})
