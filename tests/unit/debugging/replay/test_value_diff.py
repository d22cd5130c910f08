"""Tests for finding the differences between two values."""

import json
import math
from datetime import UTC, datetime

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.features.debugging.replay.value_diff import (
    diff_values,
    field_chars_max,
    fields_counted_max,
    fields_max,
    is_same,
)
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionScope
from node.language.values import Bytes, Int64, JsonNumber, MapSlice, NilSlice, StringPtr, from_json


def diff_rows(was, would_be):
    found = diff_values(from_json(was), from_json(would_be))
    return [(f.place, f.was, f.would_be, *([f.only] if f.only else [])) for f in found.fields]


def test_a_path_is_written_in_expression_syntax():
    was = {"body": {"amount": 12, "rows": [{"unit price": 1}]}, "my-key": "a"}
    would_be = {"body": {"amount": 9.6, "rows": [{"unit price": 2}]}, "my-key": "b"}
    assert diff_rows(was, would_be) == [
        ("body.amount", 12, 9.6),
        ('body.rows[0]["unit price"]', 1, 2),
        ('["my-key"]', "a", "b"),
    ]
    assert diff_rows(1, [1]) == [("", 1, [1])]


@pytest.mark.parametrize(
    ("was", "would_be"),
    [
        (math.nan, float("nan")),
        ([{"a": math.nan}], [{"a": float("nan")}]),
        (0.0, -0.0),
        ({"a": 1.0, "b": 2.0}, {"b": 2.0, "a": 1.0}),
        ([1, Int64(2), JsonNumber("3.50")], [1.0, 2.0, 3.5]),
        (MapSlice([{"a": StringPtr("x")}]), [{"a": "x"}]),
        (NilSlice(), None),
        (datetime(2026, 1, 2, tzinfo=UTC), "2026-01-02T00:00:00Z"),
        (Bytes(b"\xff", "a/b"), Bytes(b"\xff", "a/b")),
    ],
)
def test_values_with_the_same_json_are_equal(was, would_be):
    assert is_same(was, would_be)
    assert not diff_values(would_be, was)


@pytest.mark.parametrize(
    ("was", "would_be"),
    [
        (True, 1.0),
        ([[0.0]], [[False]]),
        ("1", 1.0),
        (None, []),
        ({}, []),
        ({"a": None}, {}),
        (2**53 + 1, float(2**53)),
        (0.1 + 0.2, 0.3),
        (math.nan, math.inf),
        (Bytes(b"a"), "a"),
        (Bytes(b"a", name="x"), Bytes(b"a", name="y")),
    ],
)
def test_the_smallest_difference_is_detected_and_serializable(was, would_be):
    [field] = diff_values(was, would_be).fields
    assert json.dumps(field.was, allow_nan=False) != json.dumps(field.would_be, allow_nan=False) or field.only


def test_a_missing_field_differs_from_null():
    assert diff_rows({"a": None}, {"b": None}) == [("b", None, None, "would_be"), ("a", None, None, "was")]


def test_an_element_that_is_put_in_or_taken_out_is_one_difference():
    rows = [{"id": n} for n in range(5000)]
    assert diff_rows(rows, [*rows[:7], {"id": "x"}, *rows[7:]]) == [("[7]", None, {"id": "x"}, "would_be")]
    assert diff_rows(rows, rows[1:]) == [("[0]", {"id": 0}, None, "was")]
    assert diff_rows([1, 2, 3, 4, 5], [0, 1, 2, 3, 4]) == [
        ("[0]", None, 0, "would_be"),
        ("[4]", 5, None, "was"),
    ]


def test_elements_that_have_changed_in_their_places_are_compared_there():
    assert diff_rows([1, 2, 1], [2, 2, 2]) == [("[0]", 1, 2), ("[2]", 1, 2)]
    assert diff_rows([{"p": 1}, 7, {"p": 2}], [0, {"p": 1}, 7, {"p": 3}]) == [
        ("[0]", None, 0, "would_be"),
        ("[3].p", 2, 3),
    ]


def test_differences_are_counted_up_to_a_limit():
    found = diff_values([0.0] * 100, [1.0] * 100)
    assert (len(found.fields), found.more) == (fields_max, 100 - fields_max)
    assert diff_values([0.0] * 50_000, [1.0] * 50_000).more == fields_counted_max


def test_long_strings_are_shown_at_their_first_difference():
    [(_, was, would_be)] = diff_rows("a" * 100_000 + "X" + "b" * 100_000, "a" * 100_000 + "Y" + "b" * 100_000)
    assert (was[0], was[-1], was.index("X"), would_be.index("Y")) == ("…", "…", 41, 41)


def test_large_files_are_distinguished_by_digest():
    [field] = diff_values(Bytes(b"a" * 10**5 + b"x"), Bytes(b"a" * 10**5 + b"y")).fields
    assert field.was["size"] == field.would_be["size"] == 100_001
    assert field.was["sha256"] != field.would_be["sha256"]


@pytest.mark.parametrize(
    "big",
    ["x" * 10**6, [["y" * 999] * 999] * 9, {f"{n}" * 999: n for n in range(999)}, [10**900] * 999],
    ids=["text", "arrays", "names", "numbers"],
)
def test_displayed_values_are_truncated(big):
    [field] = diff_values(None, big).fields
    assert len(json.dumps(field.would_be, ensure_ascii=False)) < 2 * field_chars_max


def test_values_of_any_depth_are_compared():
    def nested(leaf):
        for _ in range(600):
            leaf = {"a": [leaf, 1.0]}
        return leaf

    [field] = diff_values(nested(1.0), nested(2.0)).fields
    assert (field.was, field.would_be) == (1, 2)
    assert diff_values(None, nested(1.0))


VALUES = st.recursive(
    st.sampled_from([None, True, False, 0.0, 1.0, 2.5, "", "a"]),
    lambda inner: st.lists(inner, max_size=5) | st.dictionaries(st.sampled_from(["a", "b c", '"']), inner),
    max_leaves=10,
)


@settings(max_examples=150)
@given(VALUES, VALUES)
def test_values_differ_when_their_json_does_and_each_path_gives_the_reported_value(was, would_be):
    found = diff_values(was, would_be)
    assert bool(found) == (json.dumps(was, sort_keys=True) != json.dumps(would_be, sort_keys=True))
    for field in found.fields:
        text = f"v.{field.place}" if field.place[:1].isalpha() else f"v{field.place}"
        if field.only != "was":
            assert compile_expression(text).evaluate(ExpressionScope({"v": would_be})) == field.would_be
