"""An operation fails if a boolean or a date in a string, or a time in the wrong unit, would give a wrong result."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.steps.base import StepFailed
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, tolerating_mistakes
from tests.unit.language.v2.step_runs import run_step

EIGHT, NINE = "2026-03-01T10:00:00+02:00", "2026-03-01T09:00:00Z"
DATA = {"flag": "TRUE", "word": "true", "no": False, "eight": EIGHT, "nine": NINE}


def evaluated(text: str) -> Any:
    return compile_expression(text).evaluate(ExpressionScope(dict(DATA)))


@pytest.mark.parametrize(
    ("text", "correction", "earlier_result"),
    [
        ("flag == true", "lower", False),
        ("false != flag", "lower", True),
        ("no == 'false'", "lower", False),
        ("flag == true || word == 'true'", "lower", True),
        ("flag in [true]", "lower", False),
        ("includes(['true', 'false'], no)", "lower", False),
        ("eight > nine", "parseDate", True),
        ("nine <= '2026-03-01T09:00:00.5Z'", "parseDate", False),
        ("max(eight, nine)", "parseDate", EIGHT),
        ("sort([eight, nine])", "parseDate", [NINE, EIGHT]),
        ("parseDate(nine) == nine", "parseDate", False),
        ("'2026-03-01' != parseDate('2026-03-01')", "parseDate", True),
        ("parseDate(nine) in [nine]", "parseDate", False),
        ("year(fromEpochMillis(1512574763))", r"fromEpoch\(x\)", 1970),
    ],
)
def test_a_mistake_fails_except_where_replicas_must_agree(
    text: str, correction: str, earlier_result: Any
) -> None:
    with pytest.raises(ExpressionError, match=correction):
        evaluated(text)
    with tolerating_mistakes():
        assert evaluated(text) == earlier_result


@pytest.mark.parametrize(
    "text",
    [
        "lower(string(flag)) == 'true' && lower(string(!no)) == 'true'",
        "word == true || word == 'true'",
        "!(no in [true, 'true'])",
        "no != 'n/a' && parseDate(nine) != ''",
        "parseDate(eight) < parseDate(nine)",
        "string(eight) > string(nine)",
        "eight < '2026-03-02T00:00:00Z' && nine > '2026-03-01'",
        "'2026-03-01T09:00:00.000000001Z' < '2026-03-01T09:00:00.000000002Z'",
        "sort(['2026-07-01T00:00:00+02:00', nine])[0] == nine",
        "year(fromEpochMillis(1512574763000)) == 2017",
        "day(fromEpochMillis(1209600000)) == 15 && minute(fromEpochMillis(90000)) == 1",
    ],
)
def test_a_correct_expression_is_accepted(text: str) -> None:
    assert evaluated(text) is True


def test_the_sort_step_orders_timestamps_by_time_or_fails() -> None:
    with pytest.raises(StepFailed, match="parseDate"):
        run_step("sort", {}, [NINE, EIGHT])
    assert run_step("sort", {"key": "parseDate(item)"}, [NINE, EIGHT])["sorted"] == [EIGHT, NINE]
