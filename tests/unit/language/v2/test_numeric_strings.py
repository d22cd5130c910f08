"""Validation and the step's log warn about numeric strings that are treated as text. Results do not change."""

from __future__ import annotations

from typing import Any
from uuid import uuid4

import pytest

from node.language.analysis.lint import lint_workflow
from node.language.loading.loader import load
from node.language.plan import Plan, compile_plan
from node.language.runtime.executor import run_local
from node.language.steps.base import RunState, StepFailed, StepParameters, StepType
from node.language.steps.registry import LEVEL1
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.numeric_strings import JOINED, ORDERED, UNEQUAL
from node.language.v2.expressions.scope import ExpressionScope
from tests.unit.language.v2.step_runs import run_step


def plan_of(*steps: tuple[str, dict[str, Any]], registry: Any = LEVEL1, **more: Any) -> Plan:
    """Return the plan of a chain of steps with the IDs s0, s1 and so on."""
    nodes = [{"id": f"s{at}", "type": kind, "data": data} for at, (kind, data) in enumerate(steps)]
    edges = [{"source": f"s{at}", "target": f"s{at + 1}"} for at in range(len(steps) - 1)]
    return compile_plan(load({"language": 2, "nodes": nodes, "edges": edges, **more}, registry=registry))


def expression(text: str) -> tuple[str, dict[str, Any]]:
    return "expression", {"expression": text}


@pytest.mark.parametrize(
    ("text", "result", "warning"),
    [
        ("'12.50' + 1", "12.501", JOINED),
        ("1 + '-3'", "1-3", JOINED),
        ("'$12.50' + 1", "$12.501", JOINED),
        ("'-$1,200.00' + 1", "-$1,200.001", JOINED),
        ("'1.200,50 €' + 1", "1.200,50 €1", JOINED),
        ("'12.50' + '1'", "12.501", JOINED),
        ("'Order ' + 1", "Order 1", None),
        ("'$' + 1 + ' ' + 2", "$1 2", None),
        ("'' + 1", "1", None),
        ("'007' + 1", "0071", None),
        ("'+49' + 1", "+491", None),
        ("'2026' + '11'", "202611", None),
        ("'1' + true", "1true", None),
        ("join(['12.50', 1])", "12.501", None),
        ("number('12.50') + 1", 13.5, None),
        ("'9' < '10'", False, ORDERED),
        ("'9' > '10'", True, ORDERED),
        ("'1.50' <= '1.5'", False, ORDERED),
        ("'1' < '2'", True, None),
        ("'2026-09-01' >= '2026-10-01'", False, None),
        ("max('9', '10')", "9", ORDERED),
        ("min(['9', '10'])", "10", ORDERED),
        ("min(['1', '9', '10'])", "1", None),
        ("max(['9', '10', 'a'])", "a", None),
        ("sort(['9', null, '10'])", [None, "10", "9"], ORDERED),
        ("sort([{n: '10'}, {n: '9'}], x => x.n, 'desc')[0].n", "9", ORDERED),
        ("sort(['9', '10'], x => number(x))", ["9", "10"], None),
        ("sort(['2', '1'])", ["1", "2"], None),
        ("'0.10' == 0.1", False, UNEQUAL),
        ("12345678901234567891 != '12345678901234567891'", True, UNEQUAL),
        ("'5' == 6", False, None),
        ("'1' == true", False, None),
        ("5 in ['4', '5']", False, UNEQUAL),
        ("5 in ['5', 5]", True, None),
        ("contains([5], '5')", False, UNEQUAL),
        ("indexOf(['5'], 5)", -1, UNEQUAL),
        ("indexOf([5, '5'], 5)", 0, None),
    ],
)
def test_an_operation_warns_if_it_treats_a_numeric_string_as_text(
    text: str, result: Any, warning: str | None
) -> None:
    scope = ExpressionScope({})
    assert compile_expression(text).evaluate(scope) == result
    assert scope.warnings == ({warning} if warning else set())


def test_the_sort_step_warns() -> None:
    state = RunState()
    result = run_step("sort", {"field": "n"}, [{"n": "9"}, {"n": "10"}], state=state)
    assert (result["sorted"], state.warnings) == ([{"n": "10"}, {"n": "9"}], {ORDERED})


def test_an_expression_in_a_url_warns() -> None:
    state = RunState()
    data = {"url": "https://example.com/?page={{ input + 1 }}"}
    with pytest.raises(StepFailed):  # The step has no HTTP client.
        run_step("http", data, "2", state=state)
    assert state.warnings == {JOINED}


@pytest.mark.parametrize(("text", "work"), [("1 + 2", 1), ("1 < 2", 1), ("'a' == 'b'", 1), ("1 > 2", 0)])
def test_operators_count_the_work_of_a_policy_key_as_released_versions_do(text: str, work: int) -> None:
    scope = ExpressionScope({})
    scope.work_left = 10
    compile_expression(text).evaluate(scope)
    assert scope.work_left == 10 - work


def test_a_step_logs_once_for_each_execution_and_without_values(caplog: pytest.LogCaptureFixture) -> None:
    plan = plan_of(expression("['731.25', '862.75']"), ("map", {"expression": "item + 94"}), expression("1"))
    first, second = uuid4().hex, uuid4().hex
    for execution_id in (first, first, second):
        assert run_local(plan, execution_id=execution_id).ok
    lines = [vars(record) for record in caplog.records]
    assert [(line["name"], line["levelname"], line["execution_id"], line["step_id"]) for line in lines] == [
        ("workflow.step", "WARNING", first, "s1"),
        ("workflow.step", "WARNING", second, "s1"),
    ]
    assert not any(value in line["message"] for line in lines for value in ("731", "862", "94"))


def test_a_step_that_fails_still_logs_its_warning(caplog: pytest.LogCaptureFixture) -> None:
    assert not run_local(plan_of(expression("('1' + 1) * 2")), execution_id=uuid4().hex).ok
    assert [vars(record)["step_id"] for record in caplog.records] == ["s0"]


INPUTS = {
    "price": {"type": "string"},
    "unit-price": {"type": "string"},
    "count": {"type": "number"},
    "prefix": {"type": "string", "default": "Order "},
    "day": {"type": "string", "format": "date"},
    "untyped": {},
}


def warned_paths(*steps: tuple[str, dict[str, Any]], **more: Any) -> list[str]:
    return [found.path for found in lint_workflow(plan_of(*steps, inputs=INPUTS, **more))]


@pytest.mark.parametrize(
    ("text", "warns"),
    [
        ("'$12.50' + 1", True),
        ("'12.50' + '1'", True),
        ("(1 + 2) + ('3')", True),
        ("inputs.price + 1", True),
        ("inputs['unit-price'] + -inputs.untyped", True),
        ("inputs.count * 2 + inputs.price", True),
        ("map([1], x => inputs.price + length(x))", True),
        ("(inputs.price ?? 0) + 1", True),
        ("(inputs.price ?? 'Order ') + 1", False),
        ("inputs.price == 0", True),
        ("inputs.price > 100", True),
        ("inputs.price > '100'", True),
        ("'Order ' + 1", False),
        ("'Order ' + inputs.price + 1", False),
        ("inputs.prefix + 1", False),
        ("inputs.day >= '2026'", False),
        ("inputs.untyped + 1", False),
        ("inputs.price.length + 1", False),
        ("inputs.price == '1'", False),
        ("number(inputs.price) + inputs.count", False),
        ("map([{price: 1}], inputs => inputs.price + 1)", False),
    ],
)
def test_validation_warns_where_it_knows_the_types(text: str, warns: bool) -> None:
    assert warned_paths(expression(text)) == (["nodes[0].data"] if warns else [])


@pytest.mark.parametrize(
    ("source", "text", "warns"),
    [
        (("text_input", {"text": "12.50"}), "input + 1", True),
        (("text_input", {"text": "Order "}), "input + 1", False),
        (("number", {"value": 1}), "inputs.price + node.s0", True),
        (("set", {"values": {"total": "{{ inputs.price }}"}}), "total + 1", True),
        (("set", {"values": {"total": "No. {{ inputs.price }}"}}), "total + 1", False),
        (expression("inputs.price"), "node.s0 + 1", True),
    ],
)
def test_validation_follows_types_between_steps(source: Any, text: str, warns: bool) -> None:
    paths = warned_paths(source, ("set", {"values": {"result": f"{{{{ {text} }}}}"}}))
    assert paths == (["nodes[1].data"] if warns else [])


def test_validation_uses_the_result_annotation_of_a_python_step() -> None:
    result = {"type": "object", "properties": {"total": {"type": "string"}}}
    parameters = StepParameters("none", "", False, (), False, result=result)
    own = StepType("bill", (), "pure", lambda *_: None, needs_data=False, parameters=parameters)
    paths = warned_paths(("bill", {}), expression("node.s0.total + 1"), registry={**LEVEL1, "bill": own})
    assert paths == ["nodes[1].data"]
