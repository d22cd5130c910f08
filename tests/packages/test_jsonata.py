"""The step `jsonata.run`, with the real library in its own process."""

from __future__ import annotations

import pytest

from thaiyyal import StepFailed
from thaiyyal.testing import run_step
from thaiyyal_jsonata import run

ORDERS = {"orders": [{"total": 5}, {"total": 7}], "none": None, "id": 2**70 + 1}


@pytest.mark.parametrize(
    ("expression", "fields", "result"),
    [
        ("$sum(orders[total > $least].total)", {"variables": {"least": 5}}, 7),
        ("missing", {}, None),
        ('{"a": none, "b": missing}', {}, {"a": None}),
        ("$v = null", {"variables": {"v": None}}, True),
        ("$", {"input": [1]}, [1]),
        ("$", {"input": None}, None),
        ("[id, 6 / 2, 1.5]", {}, [2**70 + 1, 3, 1.5]),
        ("($f := function($n) { $n = 0 ? 0 : 1 + $f($n - 1) }; $f(300))", {}, 300),
        ("$fromMillis(0)", {}, "1970-01-01T00:00:00.000Z"),
    ],
)
async def test_an_expression_gives_its_value(expression, fields, result):
    assert repr(await run_step(run, ORDERS, expression=expression, **fields)) == repr(result)


@pytest.mark.parametrize(
    ("expression", "code", "text"),
    [
        ("1 +", "invalid_data", "S0207"),
        ('$error("stop")', "expression", "stop"),
        ("$sum", "expression", "function"),
        ('$pad("", 9000000)', "result_too_large", "8 MiB"),
        ("($f := function() { $f() }; $f())", "limit_exceeded", "0.5 s"),
        ('$match($pad("", 60, "a") & "!", /(a+)+$/)', "limit_exceeded", "0.5 s"),
        ("($f := function() { 1 + $f() }; $f())", "limit_exceeded", ""),
    ],
)
async def test_a_failure_says_what_is_wrong_and_the_next_expression_runs(expression, code, text):
    with pytest.raises(StepFailed) as raised:
        await run_step(run, expression=expression, time_limit=0.5)
    assert (raised.value.code, text in raised.value.message) == (code, True), raised.value.message
    assert await run_step(run, expression="1") == 1
