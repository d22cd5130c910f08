"""A field name that matches nothing fails the step, and the error suggests the right name."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.steps.base import StepFailed
from tests.unit.language.v2.step_runs import run_step

ROWS = [{"email": "a@example.org", "total": 5}, {"email": "b@example.org", "total": 7}]
PARTIAL_ROWS = [{"total": 1}, *ROWS, {"total": 2}]
ARRAY_STEPS = [
    ("unique", {"field": "Email"}),
    ("unique", {"by_field": "EMAIL"}),
    ("unique", {"key": "item.Email"}),
    ("sort", {"field": "emial"}),
    ("sort", {"key": "EMAIL"}),
    ("group_by", {"field": "Email"}),
    ("group_by", {"key_field": "Email"}),
    ("group_by", {"field": "total", "aggregate": "values", "value_field": "Email"}),
    ("map", {"field": "Email"}),
    ("flat_map", {"field": "Email"}),
    ("filter", {"condition": "item.Email == null"}),
    ("format", {"output_type": "CSV", "columns": ["total", "Email"]}),
    ("format", {"output_type": "EXCEL", "columns": ["Email"]}),
]


@pytest.mark.parametrize(("kind", "data"), ARRAY_STEPS)
def test_a_field_that_no_row_has_fails_the_step(kind: str, data: dict[str, Any]) -> None:
    with pytest.raises(StepFailed, match=r"did you mean 'email'\?") as raised:
        run_step(kind, data, ROWS)
    assert not raised.value.retryable


@pytest.mark.parametrize(("kind", "data"), ARRAY_STEPS)
def test_an_empty_array_is_valid(kind: str, data: dict[str, Any]) -> None:
    assert run_step(kind, data, [])


@pytest.mark.parametrize("data", [{"field": "Email"}, {"fields": ["total", "Email"]}])
def test_extract_fails_for_a_missing_field(data: dict[str, Any]) -> None:
    with pytest.raises(StepFailed, match=r"did you mean 'email'\?") as raised:
        run_step("extract", data, ROWS[0])
    assert not raised.value.retryable


def test_a_field_that_only_some_rows_have_is_null_in_the_others() -> None:
    assert run_step("map", {"field": "email"}, PARTIAL_ROWS)["results"][:2] == [None, "a@example.org"]
    assert run_step("group_by", {"field": "email"}, PARTIAL_ROWS)["counts"]["null"] == 2
    text = run_step("format", {"output_type": "CSV", "columns": ["total", "email"]}, PARTIAL_ROWS)
    assert text.splitlines()[1:3] == ["1,", "5,a@example.org"]


def test_unique_fails_for_a_row_without_the_field_and_its_advice_keeps_all_rows() -> None:
    with pytest.raises(StepFailed) as raised:
        run_step("unique", {"field": "email"}, PARTIAL_ROWS)
    key = raised.value.text.rpartition("use the key ")[2]
    assert run_step("unique", {"key": key}, [*PARTIAL_ROWS, ROWS[0]])["unique"] == PARTIAL_ROWS


@pytest.mark.parametrize("function", ["pick", "omit"])
def test_pick_and_omit_fail_for_a_misspelled_key(function: str) -> None:
    row = {"id": 1, "email": "a@example.org", "tags": []}
    with pytest.raises(StepFailed, match="did you mean 'email'"):
        run_step("expression", {"expression": f"{function}(input, ['emial'])"}, row)
    kept = run_step("expression", {"expression": f"{function}(input, ['phone', '_id', 'tag'])"}, row)
    assert kept == ({} if function == "pick" else row)
