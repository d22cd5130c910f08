"""Tests that tracing an expression reports the values read for each part of its result."""

import pytest

from node.language.v2.expressions.functions import FUNCTIONS
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.lineage import tracer
from node.language.v2.lineage.tracer import TracingScope
from node.language.v2.lineage.traces import UNKNOWN
from node.language.values import from_json

ROWS = [{"p": 3, "ok": True, "g": "a"}, {"p": 1, "ok": False, "g": "b"}, {"p": 2, "ok": True, "g": "a"}]


def scope():
    names = from_json(
        {"a": 1, "b": 2, "no": None, "yes": True, "k": "y", "o": {"x": 5, "y": 6}, "rows": ROWS}
    )
    current = {"value": 7.0}
    return ExpressionScope(
        {**names, "input": current, "same": [5.0] * 3}, current=current, nodes={"s-1": {"t": [8.0]}}
    )


def paths(trace):
    return " ".join(".".join(map(str, each.path)) for each in trace.iter_sources(1000))


@pytest.mark.parametrize(
    ("text", "keys", "read"),
    [
        ("1 + 2", (), ""),
        ("a - b * a", (), "a b"),
        ("-a", (), "a"),
        ("value + 1", (), "input.value"),
        ("> a", (), "input.value a"),
        ('node["s-1"].t[-1]', (), "node.s-1.t.0"),
        ("o[k]", (), "o.y k"),
        ("yes ? a : b", (), "a yes"),
        ("yes || a > b", (), "yes"),
        ("a ?? b", (), "a"),
        ("no ?? b", (), "b no"),
        ("o.z ?? b", (), "b o"),
        ("o?.z", (), "o"),
        ("default(o.z, b)", (), "b o"),
        ("coalesce(a, b)", (), "a"),
        ("get(rows, '-1.p')", (), "rows.2.p"),
        ("get(o, 'z', b)", (), "b o"),
        ("{x: a + 1, y: [b, o.x]}", ("y", 1), "o.x"),
        ("{x: a, x: b}", ("x",), "a b"),
        ("(yes ? {x: a, y: b} : o).y", (), "b yes"),
        ("merge(o, {y: a})", ("y",), "a"),
        ("merge(o, {y: a})", ("x",), "o.x"),
        ("omit(o, ['x'])", (), "o.y"),
        ("entries(o)", (1, "value"), "o.y"),
        ("rows.map(r => r.p * a)", (1,), "rows.1.p a"),
        ("rows.map(a => a.p)[0] + a", (), "rows.0.p a"),
        ("rows.map(r => 1)", (), "rows"),
        ("rows.map(r => same.map(s => s + r.p))", (2, 1), "same.1 rows.2.p"),
        ("sum(rows.filter(r => r.ok).map(r => r.p))", (), "rows.0.p rows.2.p"),
        ("rows.filter(r => r.ok).length", (), "rows.0 rows.2 rows.0.ok rows.1.ok rows.2.ok"),
        ("rows.find(r => r.p < 3).g", (), "rows.1.g rows.1.p"),
        ("rows.any(r => !r.ok)", (), "rows.0.ok rows.1.ok"),
        ("rows.sort(r => r.p, 'desc')", (1, "g"), "rows.2.g"),
        ("rows.groupBy(r => r.g)", ("a", 1, "p"), "rows.2.p"),
        ("rows.reduce((t, r) => t + r.p, a)", (), "a rows.0.p rows.1.p rows.2.p"),
        ("same.filter((s, i) => i > 0 && s > 0)", (0,), "same.1"),
        ("reverse(same)", (0,), "same.2"),
        ("chunk(same, 2)", (1, 0), "same.2"),
        ("last(slice(same, 0, 2))", (), "same.1"),
        ("zip(rows, same)", (1, 1), "same.1"),
        ("flatten([[a], same])", (2,), "same.1"),
        ("split(k, '')", (0,), "k"),
    ],
)
def test_only_what_went_into_a_part_is_named(text, keys, read):
    trace = TracingScope(scope()).trace_expression(text)
    assert trace.value == compile_expression(text).evaluate(scope())
    assert paths(trace.at(keys)) == read


def test_every_higher_order_function_is_traced():
    followed = {"map", "filter", "find", "any", "all", "reduce", "sort", "unique", "groupBy", "keyBy"}
    assert {name for name, row in FUNCTIONS.items() if row.lambda_positions} == followed


def test_a_part_has_the_text_that_computes_it():
    assert TracingScope(scope()).trace_expression("{x: a - b, y: 1}").part("x").text == "a - b"


def test_templates_are_followed_field_by_field():
    trace = TracingScope(scope()).trace_data({"to": ["{{ o.x }}", "{{ a }} of {{ b }}"], "fixed": "text"})
    assert trace.value == {"to": [5, "1 of 2"], "fixed": "text"}
    assert [paths(trace.at(keys)) for keys in (("to", 0), ("to", 1), ("fixed",))] == ["o.x", "a b", ""]


def test_an_expression_that_fails_names_what_it_had_read():
    trace = TracingScope(scope()).trace_expression("a + now() + b")
    assert (trace.value, paths(trace)) == (UNKNOWN, "a")


@pytest.mark.parametrize("count", [3000, 3001])
def test_a_long_chain_is_followed_up_to_the_bound_on_function_bodies(count, monkeypatch):
    monkeypatch.setattr(tracer, "TRACED_CALLS_MAX", 3000)
    trace = TracingScope(ExpressionScope({"all": [1.0] * count})).trace_expression(
        "all.reduce((t, x) => t + x, 0)"
    )
    assert (trace.value is UNKNOWN) == (count > 3000)
    assert list(trace.iter_sources(10**6))[-1].path == ("all", 2999)
    assert list(trace.iter_sources(100))[-1] is None
