"""Tests that version 2 preserves every digit of integers that float64 cannot represent."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from node.api.responses.render import value_json
from node.language import codec
from node.language.loading.loader import load
from node.language.steps.base import HttpRequest, HttpResponse, Services, Settings, StepFailed
from node.language.steps.json_text import decode_whole
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.operators import json_text
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, emulate_release_0_1
from node.language.values import from_json, to_json
from tests.support.step_driver import run_local, run_local_async
from tests.transcripts import transcribed
from tests.unit.language.v2.step_runs import run_step

ID = 1234567890123456789
OTHER = ID - 1  # the same float64
ROUNDED = float(ID)


def evaluate(text: str) -> Any:
    return compile_expression(text).evaluate(
        ExpressionScope({"id": ID, "other": OTHER, "rounded": ROUNDED, "half": 0.5, "none": 0})
    )


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("id", ID),
        (str(ID), ID),
        ("'order/' + id", f"order/{ID}"),
        ("text([id])", f"[{ID}]"),
        ("[id, 1].join()", f"{ID}1"),
        (f"parseJson('[{ID}]')[0]", ID),
        (f"number('{ID}')", ID),
        ("id == other", False),
        ("id > other", True),
        ("id in [other]", False),
        ("id == rounded", True),  # a float64 that it may have come from
        ("id <= rounded && id >= rounded", True),
        ("unique([id, other, id]).length", 2.0),
        (f"{{'{ID}': 1}}[text(id)]", 1.0),
        ("id - 1", OTHER),
        ("other + 1", ID),
        ("id - other", 1.0),
        ("id * 1", ID),
        ("floor(id) == round(id, 2) && abs(-id) == ceil(id)", True),
        ("-id", -ID),
        ("+id", ID),
        ("id % 10", 9.0),
        ("-id % 10", -9.0),
        ("id * half", ROUNDED / 2),
        ("id * id", ID * ID),
        ("id / 2", ROUNDED / 2),
        ("9007199254740992 + 1", 2**53 + 1),
        ("-9007199254740992 - 1", -(2**53) - 1),
        ("123456789 * 987654321", 121932631112635269),
        ("(id + 0.5) - (id + 0.5)", 0.0),
        ("1e16 + 1", 1e16),  # has lost digits already
        ("10 ** 30", 10**30),
        ("2 ** 0.5 + 2 ** -1", 2**0.5 + 0.5),
        ("(id * id) % 1000", 521.0),
        ("id * id / id", ROUNDED),
        ("10 ** 400 / 10 ** 399 + 10 ** 400 % 7", 14.0),
        ("10 ** 400 > 1e300 && 10 ** 400 != 1e300", True),
        ("sum([id, other, 1])", ID + OTHER + 1),
        ("sum(9007199254740991, 3)", 2**53 + 2),
        ("sum([id, 0.5])", ROUNDED),
        ("avg([id, id])", ROUNDED),
        ("min([id, other]) == other && max(id, other) == id", True),
        ("sort([id, other, id - 2])", [ID - 2, OTHER, ID]),
        ("9007199254740993 == 9007199254740992 || 9007199254740993 <= 9007199254740992", False),
        ("sort([9007199254740993, 9007199254740992])", [2.0**53, 2**53 + 1]),
        ("sort([10 ** 17 + 1, 1e17, 10 ** 17 - 1])", [10**17 - 1, 1e17, 10**17 + 1]),
        ("keys(groupBy([0, -0, 1], x => x)) + keys(keyBy([-0, 0], x => x))", ["0", "1", "0"]),
        ("round(id, -3)", 1234567890123457000),
        ("round(-id, -3)", -1234567890123457000),
        ("round(1234567890123456.5)", 1234567890123457.0),
        ("round(15, -1)", 20.0),
        ("range(other, id + 1)", [OTHER, ID]),
        ("text(id * id)", str(ID * ID)),
        (
            "[1 / 4000000, -1.5e-15, 1e-16, 1e20, 1e21].join(' ')",
            "0.00000025 -0.0000000000000015 1e-16 100000000000000000000 1e+21",
        ),
        (f"number('{ID * ID}') == id * id", True),
    ],
)
def test_expressions_keep_the_digits_of_an_id(text: str, value: Any) -> None:
    result = evaluate(text)
    assert (result, type(result)) == (value, type(value))


def test_json_has_numbers_of_both_kinds() -> None:
    numbers = [1, -(2**53), 2**53 + 1, -(2**63), 2**63 - 1, 2**64, -(10**999), 1.5, 1e16]
    expected = [1.0, -(2.0**53), 2**53 + 1, -(2**63), 2**63 - 1, 2**64, -(10**999), 1.5, 1e16]
    for found in (from_json(numbers), decode_whole(json.dumps(numbers))):
        assert [(value, type(value)) for value in found] == [(value, type(value)) for value in expected]


@pytest.mark.parametrize(
    ("kind", "data", "given", "expected"),
    [
        ("number", {"value": ID}, (), ID),
        ("set", {"values": {"id": ID, "text": "{{ input }}!"}}, (ID,), {"id": ID, "text": f"{ID}!"}),
        ("parse", {"input_type": "CSV"}, (f"id,n\n{ID},5",), [{"id": ID, "n": 5}]),
        ("parse", {}, (f'{{"id": {ID}}}',), {"id": ID}),
        ("parse", {}, (str(ID),), ID),
        ("format", {"output_type": "CSV"}, ([{"id": ID}],), f"id\n{ID}\n"),
        (
            "format",
            {"output_type": "CSV"},
            ([{"a": 1234567.5, "b": -0.0, "c": 3}],),
            "a,b,c\n1234567.5,0,3\n",
        ),
        ("operation", {"op": "add"}, (ID, 1), ID + 1),
        ("operation", {"op": "divide"}, (ID, 2), ROUNDED / 2),
        ("accumulator", {"accum_op": "sum", "initial_value": OTHER}, (1,), {"operation": "sum", "value": ID}),
        (
            "counter",
            {"counter_op": "increment", "initial_value": OTHER},
            (),
            {"operation": "increment", "value": ID},
        ),
        (
            "range",
            {"start": OTHER, "end": ID},
            (),
            {"range": [OTHER, ID], "count": 2, "start": OTHER, "end": ID, "step": 1},
        ),
    ],
)
def test_steps_keep_the_digits_of_an_id(kind: str, data: Any, given: Any, expected: Any) -> None:
    result = run_step(kind, data, *given)
    assert json.dumps(result) == json.dumps(expected) or result == expected


def test_sums_by_group_have_all_digits() -> None:
    rows = [{"k": "a", "n": ID}, {"k": "a", "n": 1}, {"k": "b", "n": 0.1}, {"k": "b", "n": 0.2}]
    data = {"field": "k", "aggregate": "sum", "value_field": "n"}
    assert run_step("group_by", data, rows)["sums"] == {"a": ID + 1, "b": 0.1 + 0.2}


@pytest.mark.parametrize(
    "text",
    [
        "(10 ** 600) * (10 ** 600)",
        "10 ** 2000",
        "10 ** 400 / 3",
        "10 ** 400 * 0.5",
        "0.5 + 10 ** 400",
        "sqrt(10 ** 400)",
        "number(text(id).repeat(60))",
    ],
)
def test_a_number_with_too_many_digits_is_an_error(text: str) -> None:
    with pytest.raises(ExpressionError):
        evaluate(text)


def test_a_number_with_too_many_digits_from_outside() -> None:
    with pytest.raises(OverflowError, check=transcribed("1000")):
        from_json(10**1000)
    assert decode_whole("1" + "0" * 1000) == "1" + "0" * 1000


def test_a_number_of_the_context_and_of_a_schema() -> None:
    values = [{"name": "id", "value": ID, "type": "number"}]
    assert run_step("context_variable", {"context_values": values})["variables"] == {"id": ID}
    assert run_step("schema_validator", {"schema": {"type": "integer", "minimum": 5}}, ID)["valid"]
    with pytest.raises(StepFailed):
        run_step("schema_validator", {"schema": {"maximum": 5}, "strict": True}, ID)


@pytest.mark.parametrize(("level", "kind"), [(1, float), (2, int)])
def test_level_1_calculates_with_float64_only(level: int, kind: type) -> None:
    nodes = [
        {"id": "n", "type": "number", "data": {"value": 1}},
        {"id": "e", "type": "expression", "data": {"expression": "context.id"}},
    ]
    definition = load({"language": level, "nodes": nodes, "edges": [{"source": "n", "target": "e"}]})
    assert type(to_json(run_local(definition, {"id": ID}).final_output)) is kind


def test_policy_keys_use_the_old_rounding_in_a_mixed_version_cluster() -> None:
    token = emulate_release_0_1.set(True)
    try:
        assert evaluate("text(id)") == "1234567890123456800"
        assert evaluate(f"text({ID})") == evaluate(f"parseJson('{ID}').text()") == "1234567890123456800"
        assert evaluate("id + 1") == ROUNDED + 1
        assert evaluate("text(-none)") == "-0"
    finally:
        emulate_release_0_1.reset(token)


@pytest.mark.parametrize(
    ("number", "shown"),
    [
        (1e16, "10000000000000000"),
        (-1.5e20, "-150000000000000000000"),
        (2.0**53, "9007199254740992"),
        (2e15, "2000000000000000"),
        (1e21, "1e+21"),
        (2.5, "2.5"),
        (1.2345678901234568e20, "1.2345678901234568e+20"),  # exactly 123456789012345683968
    ],
)
def test_whole_numbers_are_written_in_digits_where_float64_holds_them(number: float, shown: str) -> None:
    assert json_text([number]) == f"[{shown}]"
    assert run_step("format", {"output_type": "JSONL"}, {"n": number}) == f'{{"n":{shown}}}\n'
    assert value_json(codec.encode([number])).decode() == f"[{shown}]".replace("e+", "e")
    assert json.loads(shown) == number


ORDER = 3544790567247868102


def test_a_19_digit_id_passes_through_unchanged() -> None:
    """The ID goes from an input to a result, and from one service's response into the next request."""
    same = {"id": "a", "type": "set", "data": {"values": {"id": "{{ inputs.id }}"}}}
    typed = run_local(load({"language": 2, "nodes": [same]}), {"id": from_json(ORDER)})
    assert json.dumps(to_json(typed.final_output)) == f'{{"id": {ORDER}}}'

    requests: list[HttpRequest] = []

    async def service(request: HttpRequest) -> HttpResponse:
        requests.append(request)
        return HttpResponse(200, {"content-type": "application/json"}, b'{"id": %d}' % ORDER)

    at = "https://example.com"
    body = {"order": "{{ input.id }}", "text": "order {{ input.id }}"}
    nodes = [
        {"id": "order", "type": "http", "data": {"url": f"{at}/order"}},
        {"id": "confirm", "type": "http", "data": {"method": "POST", "url": f"{at}/confirm", "body": body}},
    ]
    workflow = load({"language": 2, "nodes": nodes, "edges": [{"source": "order", "target": "confirm"}]})
    services = Services(Settings(allow_http=True), http=service)
    assert asyncio.run(run_local_async(workflow, {}, services)).error is None
    assert requests[1].body == b'{"order":%d,"text":"order %d"}' % (ORDER, ORDER)


def test_a_written_table_keeps_its_numbers() -> None:
    rows = '[{sku: "A1", revenue: 1234567.5, country: "TH", id: 3544790567247868102, share: 0.0000001}]'
    nodes = [
        {"id": "rows", "type": "expression", "data": {"expression": rows}},
        {"id": "text", "type": "format", "data": {"output_type": "CSV"}},
    ]
    workflow = load({"language": 2, "nodes": nodes, "edges": [{"source": "rows", "target": "text"}]})
    assert run_local(workflow).final_output == (
        f"sku,revenue,country,id,share\nA1,1234567.5,TH,{ORDER},0.0000001\n"
    )
