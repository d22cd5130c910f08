"""Tests for version 1 step functions that behave differently in version 2."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.steps.base import StepFailed
from tests.transcripts import transcribed
from tests.unit.language.v2.step_runs import run_step


@pytest.mark.parametrize(
    ("name", "text", "valid"),
    [
        ("date-time", "2026-01-31t12:00:00z", True),
        ("date-time", "2016-12-31T23:59:60Z", True),
        ("date-time", "2016-12-31T12:00:60Z", False),
        ("date-time", "soon", False),
        ("time", "23:59:60z", True),
        ("time", "12:00:60Z", False),
        ("date", "2026-02-30", False),
    ],
)
def test_schemas_know_the_dates_of_rfc_3339(name: str, text: str, valid: bool) -> None:
    schema = {"properties": {"at": {"anyOf": [{"format": name}]}}}
    assert run_step("schema_validator", {"schema": schema}, {"at": text})["valid"] is valid


@pytest.mark.parametrize("kind", ["context_variable", "context_constant"])
def test_a_context_time_may_be_lowercase_or_a_leap_second(kind: str) -> None:
    for text in ("2026-01-31t12:00:00z", "2016-12-31T23:59:60Z"):
        values = [{"name": "at", "value": text, "type": "time_string"}]
        (found,) = (
            value for value in run_step(kind, {"context_values": values}).values() if type(value) is dict
        )
        assert found == {"at": text}
    with pytest.raises(StepFailed, check=transcribed()):
        run_step(kind, {"context_values": [{"name": "at", "value": "soon", "type": "time_string"}]})


@pytest.mark.parametrize("bound", ["start", "end"])
def test_range_rejects_non_numeric_arguments(bound: str) -> None:
    data = {"start": 1, "end": 3}
    assert run_step("range", data)["range"] == [1, 2, 3]
    with pytest.raises(StepFailed, check=transcribed("range", bound, "text")):
        run_step("range", data | {bound: "2"})


def test_zip_leaves_no_array_out() -> None:
    result = {"results": [1, 2], "input_count": 2}
    assert run_step("zip", {"arrays": [result, ["a", "b"], None]})["zipped"] == [[1, "a"], [2, "b"]]
    assert run_step("zip", {"arrays": [["a"]]}, [1])["zipped"] == [[1, "a"]]
    wrong: list[Any] = ["ab", [["a"], "ab"]]
    for arrays in wrong:
        with pytest.raises(StepFailed, check=transcribed()) as refused:
            run_step("zip", {"arrays": arrays})
        assert refused.value.code == "wrong_type"
