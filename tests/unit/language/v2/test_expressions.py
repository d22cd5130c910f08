"""Tests for version 2 expressions: their values, and their parse and evaluation errors."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import Any

import pytest

from node.language.v2.expressions import closures
from node.language.v2.expressions.functions import FUNCTIONS, FunctionSpec
from node.language.v2.expressions.grammar import DEPTH_MAX, TEXT_MAX, compile_expression
from node.language.v2.expressions.scope import (
    ExpressionError,
    ExpressionScope,
    MissingValue,
    emulate_release_0_1,
)
from node.language.values import JsonNumber, MapSlice
from tests.transcripts import Transcribed, transcribed

INPUT = {
    "age": 30.0,
    "name": "Bob",
    "ok": True,
    "nul": None,
    "price": 10.0,
    "qty": 3.0,
    "tags": ["a", "b"],
    "arr": [3.0, 1.0, 2.0],
    "value": 7.0,
    "first-name": "Bob",
    "users": [{"age": 1.0, "n": "x"}, {"age": 2.0, "n": "y"}],
    "m": [[1.0, 2.0], [3.0, 4.0]],
}


def evaluate(text: str, **names: Any) -> Any:
    scope = ExpressionScope(
        {"input": INPUT, "item": INPUT, **names},
        current=INPUT,
        nodes={"a": {"x": 1.0}, "b-c": 2.0},
        now=lambda: datetime(2026, 1, 31, 12, tzinfo=UTC),
    )
    return compile_expression(text).evaluate(scope)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        # precedence and operators
        ("1 + 2 * 3", 7.0),
        ("(1 + 2) * 3", 9.0),
        ("-2 ** 2", -4.0),
        ("2 ** 3 ** 2", 512.0),
        ("-7 % 3", -1.0),
        ("10 - 3 - 2", 5.0),
        ("1 < 2 && 2 < 3 || false", True),
        ("false && 1/0 > 1", False),
        ("true || input.missing", True),
        ("!ok == false", True),
        ("not ok or ok", True),
        ("item.price - item.qty > 5", True),
        # types
        ('"five" == 5', False),
        ("true == 1", False),
        ("nul == null", True),
        ("input.nul != null", False),
        ("[1, 2] == [1, 2]", True),
        ("{a: [true]} == {a: [1]}", False),
        ('"b" > "a"', True),
        ('"a" + 1', "a1"),
        ('name + "!"', "Bob!"),
        ("[1] + [2]", [1.0, 2.0]),
        # paths
        ("input.m[1][0]", 3.0),
        ("arr[-1]", 2.0),
        ("input.arr.length", 3.0),
        ('input["name"]', "Bob"),
        ("input?.missing", None),
        ("input.missing ?? 4", 4.0),
        ("nul ?? 5", 5.0),
        ("node.a.x + node['b-c']", 3.0),
        ("age", 30.0),
        # a condition that starts with an operator tests the current value, or its `value` field
        ("> 5", True),
        ("== 7", True),
        # functions
        ("input.users.map(u => u.age * 2)", [2.0, 4.0]),
        ("map(users, (u, i) => i)", [0.0, 1.0]),
        ("map([1, 2], x => map([10], y => x + y))", [[11.0], [12.0]]),
        ("filter(arr, x => x > 1).sum()", 5.0),
        ("reduce(arr, (a, x) => a + x, 0)", 6.0),
        ('sort(users, u => u.age, "desc")[0].n', "y"),
        ("max(arr) - min(arr)", 2.0),
        ("round(1.005, 2)", 1.01),
        ("round(-2.5)", -3.0),
        ('default(input.missing.deeper, "d")', "d"),
        ('get(input, "users.1.n")', "y"),
        ('get(arr, "--1")', None),
        ('"a" in tags && !("z" in tags)', True),
        ('parseJson("{\\"a\\": [1]}").a[0]', 1.0),
        (r"""parseJson('"Ann \\ud83d"')""", "Ann \ufffd"),
        ('parseJson("1" + repeat("0", 400)) > 1e308', True),
        ('groupBy(users, u => u.n)["x"].length', 1.0),
        ("range(3)", [0.0, 1.0, 2.0]),
        # dates
        ('dateDiff("2026-01-31", "2026-01-01", "day")', 30.0),
        ('formatDate(dateAdd("2026-01-31", 1, "month"))', "2026-02-28T00:00:00Z"),
        ('formatDate(dateAdd("2026-01-31", 0.1 * 3 * 10, "month"))', "2026-04-30T00:00:00Z"),
        ('now() > "2026-01-01".parseDate()', True),
        ('weekday("2026-11-22")', 7.0),
        ('toEpoch("Thu, 01 Jan 1970 00:01:00 GMT")', 60.0),
        ('formatDate("2026-01-31t12:00:00z")', "2026-01-31T12:00:00Z"),
        ('toEpoch("2016-12-31T23:59:60Z")', 1483228800.0),
        ('dateAdd("2026-01-31", 0.5, "year").formatDate()', "2026-07-31T00:00:00Z"),
        ("unique([{a: 1, b: [{c: 1, d: 2}]}, {b: [{d: 2, c: 1}], a: 1}]).length", 1.0),
        ("unique([0, -0, false]).length", 2.0),
        # strings
        ("'it''s' == \"it\"", None),
        ("\"\\u00e9\\n\" == 'é\n'", True),
        ('"a||b" == "a||b" ? "q?:" : "no"', "q?:"),
    ],
)
def test_an_expression_gives_its_value(text: str, value: Any) -> None:
    if text == "'it''s' == \"it\"":
        with pytest.raises(ExpressionError, match="unexpected"):
            evaluate(text)
        return
    result = evaluate(text)
    assert result == value
    assert type(result) is type(value)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", transcribed()),
        ("1 +", transcribed("4")),
        ("1 < 2 < 3", transcribed()),
        ("a = 1", transcribed()),
        ('"open', transcribed()),
        ("inpt.age", transcribed("input")),
        ("input.agee", transcribed("agee")),
        ("input.arr[9]", transcribed("9", "array", "3")),
        ("input.name.x", transcribed()),
        ("foo(1)", transcribed("foo")),
        ("uper(name)", transcribed("upper")),
        ("map(arr)", transcribed("map")),
        ("map(arr, 5)", transcribed("map", "2")),
        ("upper(x => x)", transcribed("upper")),
        ("1 && true", transcribed()),
        ("name > 1", transcribed("text")),
        ("name * 2", transcribed("text")),
        ("nul + 1", transcribed("null")),
        ("1 / 0", transcribed()),
        ("age ? 1 : 2", transcribed()),
        ("arr[0.5]", transcribed()),
        ('"\\q"', transcribed()),
        ("sqrt(-1)", transcribed()),
        ('dateAdd("2026-01-31", 1.5, "month")', transcribed("1.5", "months")),
        ('number("nan")', transcribed("nan")),
        ('parseDate("soon")', transcribed("2026-01-31, 2026-01-31T12:00:00Z")),
        ('parseDate("1712031112345")', transcribed()),
        ('parseDate("Sat, 31 Jan 2026 12:00:00 CET")', transcribed("CET")),
        ("node.z.x", transcribed("'z'")),
        ("node", transcribed("node")),
        ("now().x", transcribed("'x'")),
        ("first-name", transcribed("first-name", 'input["first-name"]')),
        ("inputs.first-name", transcribed("first-name", 'inputs["first-name"]')),
        ("inputs.rows[0].x-y", transcribed("x-y", 'inputs.rows[0]["x-y"]')),
        ("inputs.a-b", transcribed("'b'", 'inputs["a-b"]')),
        ("inputs.a-1-b", transcribed('inputs["a-1-b"]')),
        ("inputs.rows.0", transcribed('inputs.rows["0"]', "inputs.rows[0]")),
        ("inputs.größe", transcribed("unexpected 'ö'; write inputs[\"größe\"]")),
        ("1.5.5", transcribed("'.5'")),
        ("(" * (DEPTH_MAX + 1) + "1", transcribed()),
        ("!" * 500 + "true", transcribed()),
        ("-" * 500 + "1", transcribed()),
        ("a" + ".b" * 500, transcribed()),
        ("1" * (TEXT_MAX + 1), transcribed()),
        ('repeat("x", 1e9)', transcribed()),
        ("sum([1e999, -1e999])", transcribed("sum")),
        ('fromBase64("é")', transcribed("base64")),
        ("range(1e12)", transcribed()),
        ('reduce(range(100), (a, x) => a + a, "xx")', transcribed()),
        ("map(range(2000), x => map(range(2000), y => y)).length", transcribed()),
    ],
)
def test_a_wrong_expression_says_what_is_wrong(text: str, says: Transcribed) -> None:
    given = {"first-name": "Ann", "a": 1.0, "rows": [{"x-y": 1.0}]}
    with pytest.raises(ExpressionError) as caught:
        evaluate(text, inputs=given)
    assert str(caught.value) == says


def test_unix_seconds_in_a_pattern_do_not_depend_on_the_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "Asia/Bangkok")
    time.tzset()
    try:
        assert evaluate('formatDate("1970-01-02", "%%s=%%%s, %Y")') == "%s=%86400, 1970"
    finally:
        monkeypatch.undo()
        time.tzset()


def test_functions_behave_as_in_the_previous_release_in_a_mixed_version_cluster() -> None:
    texts = {
        'dateAdd("2026-01-31", 1.9, "month").formatDate()': "2026-02-28T00:00:00Z",
        "unique([{a: 1, b: 2}, {b: 2, a: 1}]).length": 2.0,
        'number("nan").text()': "NaN",
        'formatDate("Sat, 31 Jan 2026 12:00:00 CET")': "2026-01-31T12:00:00Z",
    }
    token = emulate_release_0_1.set(True)
    try:
        assert {text: evaluate(text) for text in texts} == texts
    finally:
        emulate_release_0_1.reset(token)


def test_an_error_names_the_place_and_the_text() -> None:
    with pytest.raises(MissingValue) as caught:
        evaluate("1 + input.missing")
    assert caught.value.position == 10
    assert str(caught.value) == transcribed("11", "1 + input.missing")


def test_a_missing_name_falls_back_without_scanning_all_data(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """`factor ?? 1` may be used in a map over a million elements."""

    class Unread(list[Any]):
        def __iter__(self) -> Any:
            raise AssertionError("read")

    monkeypatch.setattr(closures, "get_close_matches", None)
    assert evaluate("inputs.factor ?? factor ?? 1", inputs={"rows": Unread()}) == 1.0


def test_running_out_of_memory_is_not_an_error_in_the_expression(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(FUNCTIONS, "allocate", FunctionSpec(0, 0, lambda: bytes(2**60), ""))
    with pytest.raises(MemoryError):
        evaluate("map([1], x => allocate())")


def test_a_condition_must_be_true_or_false() -> None:
    with pytest.raises(ExpressionError, check=transcribed()):
        compile_expression("1 + 1").condition(ExpressionScope({}))


def test_values_of_the_originals_types_are_plain_here() -> None:
    assert evaluate("x.n", x={"n": 3}) + 0 == 3
    assert evaluate("rows[0].a", rows=MapSlice([{"a": 1.0}])) == 1.0
    assert evaluate("map(rows, r => r.a)", rows=MapSlice([{"a": 1.0}])) == [1.0]
    assert evaluate("length(rows)", rows=MapSlice([{"a": 1.0}])) == 1.0
    assert JsonNumber("1") != 1


def test_references_and_free_names_are_known_without_running() -> None:
    compiled = compile_expression('node.a.x + node["b-c"] + map(input.items, x => x + y)[0]')
    assert compiled.nodes == {"a", "b-c"}
    assert compiled.names == {"input", "y"}


def test_lambda_parameters_shadow_outer_names_only_inside_the_lambda() -> None:
    assert evaluate("map([1], age => age)[0] + age", age=5.0) == 6.0


def test_every_function_has_a_row_that_can_be_shown() -> None:
    for name, row in FUNCTIONS.items():
        assert row.description, name
        assert row.arguments_max is None or row.arguments_min <= row.arguments_max


@pytest.mark.parametrize(
    "text", ["nul > 2", "nul >= 2", "nul < 2", "sum([1, nul])", "avg([1, nul])", "max([1, nul])"]
)
def test_an_error_about_null_suggests_a_default_and_names_the_operands_in_order(text: str) -> None:
    with pytest.raises(ExpressionError) as raised:
        evaluate(text)
    assert str(raised.value) == transcribed("??", *["null and number"] * text.startswith("nul"))
