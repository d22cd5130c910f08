"""An operation that would treat a number in a string as text fails, unless the expression asks for text."""

from __future__ import annotations

from typing import Any

import pytest

from node.language import codec
from node.language.loading.loader import load
from node.language.plan import Plan, compile_plan
from node.language.steps.base import StepFailed, StepParameters, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.lint.type_checks import strings_used_as_numbers
from node.values.data_subjects import evaluate_subjects
from node.values.policy_keys import (
    PolicyKeyInvalid,
    compute_item_keys,
    compute_keys_or_shared,
    compute_policy_keys,
)
from tests.unit.language.v2.step_runs import run_step


def plan_of(*steps: tuple[str, dict[str, Any]], registry: Any = V1_STEP_TYPES, **more: Any) -> Plan:
    """Return the plan of a chain of steps with the IDs s0, s1 and so on."""
    nodes = [{"id": f"s{at}", "type": kind, "data": data} for at, (kind, data) in enumerate(steps)]
    edges = [{"source": f"s{at}", "target": f"s{at + 1}"} for at in range(len(steps) - 1)]
    return compile_plan(load({"language": 2, "nodes": nodes, "edges": edges, **more}, registry=registry))


def expression(text: str) -> tuple[str, dict[str, Any]]:
    return "expression", {"expression": text}


DATA = {
    "price": "12.50", "net": "100", "tax": "19", "name": "Ann", "n": 7.0, "zip": "01067", "none": None,
    "amounts": ["9", "10", "100"], "zips": ["80331", "01067", "10115"],
}  # fmt: skip


def evaluated(text: str, **names: Any) -> Any:
    return compile_expression(text).evaluate(ExpressionScope(DATA | names))


@pytest.mark.parametrize("value", ["12.50", "12,50", "n/a", "", "007"])
@pytest.mark.parametrize(
    "text", ["value + 1", "n + value", "value + n + ' items'", "trim(value) + 1", "(value ?? '') + 1"]
)
def test_adding_a_number_and_a_string_from_data_fails(text: str, value: str) -> None:
    with pytest.raises(ExpressionError, match=r"number\(…\)"):
        evaluated(text, value=value)


@pytest.mark.parametrize(
    "value",
    [
        "100",
        "-3",
        "+3",
        ".5",
        "08",
        "1e3",
        "12,50",
        "12\n",
        "$1,200.00",
        "-$5",
        "1.200,50 €",
        "1 200",
        "1'200.50",
        "19%",
    ],
)
@pytest.mark.parametrize("text", ["value + tax", "value > tax", "value == 100", "6 != value"])
def test_the_usual_ways_to_write_a_number_are_recognized(text: str, value: str) -> None:
    with pytest.raises(ExpressionError, match=r"number\("):
        evaluated(text, value=value)


@pytest.mark.parametrize(
    "text",
    [
        "'12.50' + 1", "n + '1'", "net + '19'", "formatDate('2026-01-31', '%Y') + 1",
        "net < tax", "net <= tax", "net >= '20'", "price > '0'", "net > 19", "string(n) == 7",
        "max(net, tax)", "min(amounts)", "max(net, 5)", "sum(amounts)", "net * 2", "-net",
        "sort(amounts)", "sort(['9', null, 'n/a', '10'])", "sort([{n: '10'}, {n: '9'}], x => x.n, 'desc')",
        "9 in amounts", "net in [19, 100]", "contains(amounts, 9)", "amounts.includes(9)", "indexOf([100], net)",
        "unique([100, net])", "(net == 100) ?? false", "default(net + 1, 0)",
    ],
)  # fmt: skip
def test_an_operation_that_would_treat_a_number_as_text_fails_and_suggests_number(text: str) -> None:
    with pytest.raises(ExpressionError, match=r"number\(") as raised:
        evaluated(text)
    assert "100" not in raised.value.reason


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ("'No. ' + n", "No. 7"),
        ("n + ' items'", "7 items"),
        ("name + ': ' + n", "Ann: 7"),
        ("net + '-' + tax + n", "100-197"),
        ("'' + net + tax", "10019"),
        ("'0' + n", "07"),
        ("'+49' + net", "+49100"),
        ("(n > 1 ? 'many ' : 'one ') + n", "many 7"),
        ("name + net", "Ann100"),
        ("string(net) + tax", "10019"),
        ("name + string(n)", "Ann7"),
        ("join([price, 1])", "12.501"),
        ("padStart(n, 2, '0') + tax", "0719"),
        ("formatDate('2026-01-31', '%Y%m') + n", "2026017"),
        ("number(price) + 1", 13.5),
        ("number(net) > number(tax)", True),
        ("string(zip) < '10115'", True),
        ("'2026-09-01' >= '2026'", True),
        ("'10.0.0.1' < '9.0.0.1'", True),
        ("net == '100'", True),
        ("name == 5", False),
        ("net == true", False),
        ("[net] == [100]", False),
        ("5 in ['5', 5]", True),
        ("5 in ['a', 6]", False),
        ("net in amounts", True),
        ("max(string(net), string(tax))", "19"),
        ("max(amounts.map(x => number(x)))", 100),
        ("min(zips.map(x => string(x)))", "01067"),
        ("sort(zips, x => string(x))", ["01067", "10115", "80331"]),
        ("sort(amounts, x => number(x), 'desc')", ["100", "10", "9"]),
        ("sort(['Emma', '2001', 'Dune', '1984', 'It'])", ["1984", "2001", "Dune", "Emma", "It"]),
    ],
)
def test_deliberate_text_and_converted_numbers_are_valid(text: str, result: Any) -> None:
    assert evaluated(text) == result


ROWS = [{"n": "9"}, {"n": "10"}]


@pytest.mark.parametrize(
    ("kind", "data", "given"),
    [
        ("sort", {"field": "n"}, ROWS),
        ("sort", {"key": "item.n"}, ROWS),
        ("sort", {}, ["9", "10"]),
        ("unique", {"field": "n"}, [{"n": 9}, *ROWS]),
        ("filter", {"condition": "n == 9"}, ROWS),
        ("reduce", {"expression": "accumulator + item.n"}, ROWS),
        ("group_by", {"field": "n", "aggregate": "max", "value_field": "n"}, ROWS),
        ("switch", {"cases": [{"when": "== 9", "output_path": "nine"}, {"is_default": True}]}, "9"),
        ("http", {"method": "POST", "url": "https://example.com/?page={{ input + 1 }}"}, "2"),
    ],
)
def test_a_step_fails_permanently(kind: str, data: dict[str, Any], given: Any) -> None:
    with pytest.raises(StepFailed, match=r"number\(") as raised:
        run_step(kind, data, given)
    assert raised.value.code in ("expression", "wrong_type")
    assert not raised.value.retryable


@pytest.mark.parametrize(("key", "first"), [("number(item.n)", "9"), ("string(item.n)", "10")])
def test_the_key_of_the_sort_step_chooses_the_order(key: str, first: str) -> None:
    assert run_step("sort", {"key": key}, ROWS)["sorted"][0] == {"n": first}


def test_replicas_compute_the_same_policy_keys_as_earlier_releases() -> None:
    arguments = ["inputs.shop + inputs.n"], codec.encode({"shop": "a", "n": 1.0}), "tenant", "execution"
    assert compute_keys_or_shared(*arguments) == ["a1"]
    with pytest.raises(PolicyKeyInvalid):
        compute_policy_keys(*arguments)


def test_the_key_of_an_item_keeps_its_value() -> None:
    text, item = "item.shop + item.id", codec.encode({"item": {"shop": "a", "id": 1.0}})
    assert compute_item_keys([text], [item], {}, "tenant", "execution") == {text: ["a1"]}


@pytest.mark.parametrize(
    ("json", "in_keys", "in_steps"),
    [("1e999", "number", "text"), ('{"$float": "NaN"}', "number", "object"), ("NaN", "number", "text")],
)
def test_parse_json_keeps_its_earlier_values_in_keys_and_subjects(
    json: str, in_keys: str, in_steps: str
) -> None:
    texts, inputs = ["type(parseJson(inputs.s))"], {"s": json}
    for compute in (compute_keys_or_shared, compute_policy_keys):
        assert compute(texts, codec.encode(inputs), "tenant", "execution") == [in_keys]
    assert evaluate_subjects(texts, {"inputs": inputs}) == [in_keys]
    assert compile_expression(texts[0]).evaluate(ExpressionScope({"inputs": inputs})) == in_steps


def test_a_data_subject_stays_computable() -> None:
    assert evaluate_subjects(["inputs.shop + inputs.n"], {"inputs": {"shop": "a", "n": 1.0}}) == ["a1"]


@pytest.mark.parametrize(("text", "work"), [("1 + 2", 1), ("1 < 2", 1), ("'a' == 'b'", 1), ("1 > 2", 0)])
def test_operators_count_the_work_of_a_policy_key_as_released_versions_do(text: str, work: int) -> None:
    scope = ExpressionScope({})
    scope.work_left = 10
    compile_expression(text).evaluate(scope)
    assert scope.work_left == 10 - work


INPUTS = {
    "price": {"type": "string"},
    "unit-price": {"type": "string"},
    "count": {"type": "number"},
    "prefix": {"type": "string", "default": "Order "},
    "day": {"type": "string", "format": "date"},
    "untyped": {},
}


def refused_paths(*steps: tuple[str, dict[str, Any]], **more: Any) -> list[str]:
    return [found.path for found in strings_used_as_numbers(plan_of(*steps, inputs=INPUTS, **more))]


@pytest.mark.parametrize(
    ("text", "is_refused"),
    [
        ("'$12.50' + 1", True),
        ("'12.50' + '1'", True),
        ("(1 + 2) + ('3')", True),
        ("inputs.price + 1", True),
        ("inputs['unit-price'] + -inputs.untyped", True),
        ("inputs.count * 2 + inputs.price", True),
        ("map([1], x => inputs.price + length(x))", True),
        ("(inputs.price ?? 0) + 1", False),
        ("(inputs.price ?? 'Order ') + 1", True),
        ("inputs.price == 0", True),
        ("inputs.price > 100", True),
        ("inputs.price > '100'", False),
        ("'9' < '10'", True),
        ("string('9') < '10'", False),
        ("inputs.price * 2", True),
        ("inputs.count == ''", False),
        ("type(inputs.price) == 'number' and inputs.price > 1", False),
        ("'Order ' + 1", False),
        ("'Order ' + inputs.price + 1", False),
        ("inputs.prefix + 1", True),
        ("inputs.day >= '2026'", False),
        ("inputs.untyped + 1", False),
        ("inputs.price.length + 1", False),
        ("inputs.price == '1'", False),
        ("number(inputs.price) + inputs.count", False),
        ("map([{price: 1}], inputs => inputs.price + 1)", False),
    ],
)
def test_validation_refuses_only_what_cannot_be_right(text: str, is_refused: bool) -> None:
    assert refused_paths(expression(text)) == (["nodes[0].data"] if is_refused else [])


@pytest.mark.parametrize(
    ("source", "text", "is_refused"),
    [
        (("text_input", {"text": "12.50"}), "input + 1", True),
        (("text_input", {"text": "Order "}), "input + 1", True),
        (("number", {"value": 1}), "inputs.price + node.s0", True),
        (("set", {"values": {"total": "{{ inputs.price }}"}}), "total + 1", True),
        (("set", {"values": {"total": "No. {{ inputs.price }}"}}), "total + 1", True),
        (("set", {"values": {"total": "{{ inputs.count }}"}}), "total + 1", False),
        (expression("inputs.price"), "node.s0 + 1", True),
    ],
)
def test_validation_follows_types_between_steps(source: Any, text: str, is_refused: bool) -> None:
    paths = refused_paths(source, ("set", {"values": {"result": f"{{{{ {text} }}}}"}}))
    assert paths == (["nodes[1].data"] if is_refused else [])


def test_validation_uses_the_result_annotation_of_a_python_step() -> None:
    result = {"type": "object", "properties": {"total": {"type": "string"}}}
    parameters = StepParameters("none", "", False, (), False, result=result)
    own = StepType("bill", (), "pure", lambda *_: None, needs_data=False, parameters=parameters)
    paths = refused_paths(
        ("bill", {}), expression("node.s0.total + 1"), registry={**V1_STEP_TYPES, "bill": own}
    )
    assert paths == ["nodes[1].data"]
