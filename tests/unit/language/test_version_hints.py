"""Tests for workflows whose language version is missing or wrong, and for the wording of version 2 errors."""

from __future__ import annotations

from typing import Any

import pytest

from node.coordinator.payload_validation import check_payload
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.steps.base import StepFailed
from tests.support.step_driver import run_local
from tests.transcripts import transcribed
from tests.unit.language.v2.step_runs import run_step

ADVICE = '"language": 2'


def workflow(kind: str, data: dict[str, Any], **keys: Any) -> dict[str, Any]:
    return {**keys, "nodes": [{"id": "a", "type": kind, "data": data}], "edges": []}


def refusal(payload: dict[str, Any]) -> LoadError:
    with pytest.raises(LoadError) as refused:
        load(payload)
    return refused.value


def test_a_version_in_quotes_is_reported_with_the_problems_of_version_2() -> None:
    error = refusal(workflow("number", {"value": "4.5"}, language="2"))
    assert [found.path for found in error.problems] == ["language", "nodes[0].data.value"]
    assert (error.text, error.problems[1].message) == (transcribed("1 or 2"), transcribed("a number"))


def test_a_workflow_that_loads_only_at_version_2_gets_a_hint() -> None:
    error = refusal(workflow("number", {"value": "{{ inputs.n }}"}))
    assert (error.text, len(error.problems)) == (transcribed(ADVICE), 1)
    assert refusal(workflow("delay", {"until": "2030-01-01T00:00:00Z"})).problems[0].message == transcribed(
        ADVICE
    )
    assert ADVICE not in refusal(workflow("number", {"value": "{{ inputs.n }}"}, language=1)).text


def test_a_step_type_of_version_2_is_named_by_validation_and_by_a_run() -> None:
    definition = load(workflow("log", {"message": "hello"}))
    assert check_payload(definition.canonical).problems[0].message == transcribed("'log'", ADVICE)
    error = run_local(definition).error
    assert error is not None
    assert (error.code, error.message) == ("unknown_step_type", transcribed(ADVICE))


@pytest.mark.parametrize(
    ("kind", "data", "given", "ending"),
    [
        ("extract", {"field": "a"}, [1], "got array"),
        ("accumulator", {"accum_op": "sum"}, None, "got null"),
        (
            "context_variable",
            {"context_values": [{"name": "n", "type": "number", "value": "x"}]},
            1,
            "number: invalid",
        ),
    ],
)
def test_errors_at_version_2_do_not_use_go_names(
    kind: str, data: dict[str, Any], given: Any, ending: str
) -> None:
    with pytest.raises(StepFailed, check=transcribed(ending)):
        run_step(kind, data, given)
