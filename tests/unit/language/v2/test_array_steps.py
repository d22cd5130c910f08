"""Tests that version 2 expression steps give the results of version 1, and fail where version 1 ignores errors."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.steps.base import RunState, StepFailed
from node.language.v2.value_previews import describe_element, preview_value
from node.language.values import Bytes
from node.values.error_texts import normalize_error_text
from tests.transcripts import Transcribed, transcribed
from tests.unit.language.v2.step_runs import run_step

ROWS = [{"g": "a", "n": 1}, {"g": "b", "n": 2}, {"g": "a", "n": 3}]


@pytest.mark.parametrize(
    ("kind", "data", "given", "expected"),
    [
        ("expression", {"expression": "input.length() + 1"}, [1, 2], 3),
        ("map", {"expression": "item.n * 2 + index"}, ROWS, {"results": [2, 5, 8]}),
        ("map", {"field": "n"}, [*ROWS, {}], {"results": [1, 2, 3, None], "output_count": 4}),
        ("filter", {"condition": "item.n > 1"}, ROWS, {"filtered": ROWS[1:], "skipped_count": 1}),
        ("filter", {"condition": "n > items.length() - 1"}, ROWS, {"filtered": ROWS[2:]}),
        ("reduce", {"expression": "accumulator + item.n"}, ROWS, {"result": 6, "initial_value": None}),
        ("reduce", {"expression": "accumulator + item.g", "initial_value": ""}, ROWS, {"result": "aba"}),
        ("find", {"condition": "item.n == 2"}, ROWS, {"found": ROWS[1], "index": 1}),
        ("find", {"expression": "item.n == 9"}, ROWS, {"found": None, "not_found": True}),
        ("partition", {"condition": "item.n > 1"}, ROWS, {"passed": ROWS[1:], "failed": ROWS[:1]}),
        ("partition", {"expression": "item.n > 1"}, ROWS, {"passed_count": 2, "failed_count": 1}),
        ("sort", {}, [3, None, 1], {"sorted": [None, 1, 3]}),
        ("sort", {}, [3, "", None, 1, ""], {"sorted": [None, "", "", 1, 3]}),
        ("sort", {"order": "desc"}, [3, "", 1], {"sorted": [3, 1, ""]}),
        ("sort", {"field": "n", "order": "desc"}, ROWS, {"sorted": ROWS[::-1]}),
        ("sort", {"key": "item.g + string(item.n)"}, ROWS, {"sorted": [ROWS[0], ROWS[2], ROWS[1]]}),
        ("unique", {}, [1, "true", 1, True], {"unique": [1, "true", True], "removed": 1}),
        ("unique", {"by_field": "g"}, ROWS, {"unique": ROWS[:2]}),
        ("unique", {"field": "g"}, ROWS, {"unique": ROWS[:2]}),
        ("unique", {"key": "item.n % 2"}, ROWS, {"unique": ROWS[:2]}),
        ("group_by", {"field": "g"}, ROWS, {"counts": {"a": 2, "b": 1}, "group_count": 2}),
        ("group_by", {"key_field": "g", "aggregate": "sum", "value_field": "n"}, ROWS, {"sums": {"a": 4, "b": 2}}),
        ("group_by", {"key": "item.n > 1", "aggregate": "avg", "value_field": "n"}, ROWS,
         {"averages": {"false": 1, "true": 2.5}}),
        ("group_by", {"field": "g", "aggregate": "min", "value_field": "n"}, ROWS, {"minimums": {"a": 1, "b": 2}}),
        ("group_by", {"field": "g", "aggregate": "max", "value_field": "n"}, ROWS, {"maximums": {"a": 3, "b": 2}}),
        ("group_by", {"field": "g", "aggregate": "values", "value_field": "n"}, ROWS,
         {"values": {"a": [1, 3], "b": [2]}}),
        ("flat_map", {"expression": "[item, item * 2]"}, [1, 2], {"flattened": [1, 2, 2, 4]}),
        ("flat_map", {"field": "x"}, [{"x": [1]}, {"x": 2}], {"flattened": [1, 2]}),
        ("flat_map", {}, [[1], [2, [3]]], {"flattened": [1, 2, [3]]}),
        ("slice", {"start": 1}, [1, 2, 3], {"sliced": [2, 3]}),
        ("chunk", {"size": 2}, {"results": [1, 2, 3]}, {"chunks": [[1, 2], [3]]}),
        ("reverse", {}, {"range": [1, 2]}, {"reversed": [2, 1]}),
        ("condition", {"condition": "> 5"}, 6, {"condition_met": True, "path": "true"}),
        ("condition", {"condition": "input.x ?? false"}, {}, {"path": "false", "false_path": True}),
    ],
)  # fmt: skip
def test_results(kind: str, data: dict[str, Any], given: Any, expected: Any) -> None:
    got = run_step(kind, data, given)
    if isinstance(expected, dict):
        got = {key: got[key] for key in expected}
    assert got == expected


@pytest.mark.parametrize(
    ("kind", "data", "given", "message"),
    [
        ("map", {"expression": "item"}, "text", transcribed('map', 'text')),
        ("map", {"field": "n"}, [1], transcribed("'n'")),
        ("map", {"expression": "item.x"}, [{"x": 1}, {}], transcribed('map.expression at element 1')),
        ("filter", {"condition": "item"}, [1], transcribed()),
        ("sort", {}, [1, "a"], transcribed('sort')),
        ("sort", {"key": "item.k"}, [{"k": 1}, {"k": "a"}], transcribed('sort.key')),
        ("group_by", {"field": "g", "aggregate": "sum", "value_field": "x"}, [{"g": 1}], transcribed("'x'")),
        ("group_by", {"field": "g", "aggregate": "max", "value_field": "x"}, [{"g": 1, "x": None}],
         transcribed("needs a number", "??")),
        ("expression", {"expression": "missing + 1"}, {}, transcribed('1')),
        ("condition", {"condition": "input + 1"}, 1, transcribed()),
        ("switch", {"cases": [{"when": "input > 5", "output_path": "p"}]}, 1, transcribed()),
        ("slice", {}, 5, transcribed('slice')),
        ("set", {"values": {"x": "{{ input.y }}"}}, {}, transcribed('set: ')),
        ("delay", {"duration": "{{ input }}"}, "soon", transcribed('delay', 'duration')),
        ("log", {"message": "{{ null }}"}, 1, transcribed('log', 'message')),
        ("sort", {"order": "{{ input }}"}, "up", transcribed('sort', 'order', 'asc')),
    ],
)  # fmt: skip
def test_errors_that_v1_ignores_fail_the_step(
    kind: str, data: dict[str, Any], given: Any, message: Transcribed
) -> None:
    with pytest.raises(StepFailed) as failed:
        run_step(kind, data, given)
    assert failed.value.text == message
    assert not failed.value.retryable


def test_an_array_step_without_an_input_says_so() -> None:
    with pytest.raises(StepFailed, check=transcribed()):
        run_step("filter", {"condition": "true"})


def test_a_switch_takes_the_first_case_that_holds_else_the_default() -> None:
    cases = [
        {"when": "> 5", "output_path": "big"},
        {"when": "> 3", "output_path": "some"},
        {"is_default": True},
    ]
    assert [run_step("switch", {"cases": cases}, n)["output_path"] for n in (9, 4, 1)] == [
        "big",
        "some",
        "default",
    ]


def test_a_body_sees_its_loop() -> None:
    state = RunState("e")
    state.loop = {"item": 5.0, "index": 2.0, "outer": {"item": "o", "index": 0.0, "outer": None}}
    state.inputs = {"rate": 3.0}
    expression = "[item, index, loop.outer.item, inputs.rate, execution.id]"
    assert run_step("expression", {"expression": expression}, state=state) == [5, 2, "o", 3, "e"]


def test_csv_becomes_an_array_of_objects_for_downstream_steps() -> None:
    rows = run_step("parse", {"input_type": "CSV"}, "a,b\n1,x\n2,y")
    assert run_step("filter", {"condition": "item.a > 1"}, rows)["filtered"] == [{"a": 2, "b": "y"}]


def test_templates_fill_lists_objects_and_texts() -> None:
    values = {"t": "n={{ input.n }}{{ null }}", "l": ["{{ input }}", {"deep": "{{ 1 + 1 }}"}], "k": 1}
    assert run_step("set", {"values": values}, {"n": 2.5}) == {
        "t": "n=2.5",
        "l": [{"n": 2.5}, {"deep": 2}],
        "k": 1,
    }


@pytest.mark.parametrize(
    ("kind", "data", "says"),
    [
        ("map", {"expression": "1 / item.n"}, transcribed(1, '`{"n": 0}`')),
        ("map", {"field": "n"}, transcribed(2, "`\"a 'b'   c\"`")),
        ("filter", {"condition": "item.n"}, transcribed(0, '`{"n": 1}`')),
        ("sort", {"field": "n"}, transcribed(2)),
        ("group_by", {"key": "item.n"}, transcribed(2)),
        ("reduce", {"expression": "accumulator + 1 / item.n"}, transcribed(1)),
        (
            "expression",
            {"expression": "input.map(x => 1 / x.n)"},
            transcribed(1, '`{"n": 0}`'),
        ),
        ("expression", {"expression": "input.all(x => x.n > 0 || x.n / 0 > 1)"}, transcribed(1)),
        (
            "expression",
            {"expression": "[input].map(x => x.filter(y => y.n))"},
            transcribed(0, '`{"n": 1}`', "`[{"),
        ),
    ],
)
def test_an_error_names_the_element(kind: str, data: dict[str, Any], says: Transcribed) -> None:
    with pytest.raises(StepFailed) as failed:
        run_step(kind, data, [{"n": 1}, {"n": 0}, "a 'b' ` c"])
    assert failed.value.text == says


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ({"id": 7.0, "tags": ["a", None, True]}, '{"id": 7, "tags": ["a", null, true]}'),
        ([], "[]"),
        ("a\nb", '"a\\nb"'),
        (Bytes(b"123", "image/png", "a.png"), 'file "a.png"'),
        ("x" * 500, f'"{"x" * 79}…"'),
        ([1.0] * 1000, "[" + "1, " * 26 + "1…"),
    ],
)
def test_a_value_preview_is_one_short_line(value: Any, text: str) -> None:
    assert preview_value(value) == text


def test_errors_of_different_elements_group_together_as_dead_letters() -> None:
    texts = {
        normalize_error_text(f"map.expression at {describe_element(at, item)}: division by zero")
        for at, item in enumerate([5.0, "it's", {"a": [1.0, "x"]}, ["`"], None, "x" * 500, {"b": "y" * 90}])
    }
    assert len(texts) == 1
