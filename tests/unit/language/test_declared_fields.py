"""Titles, choices and formats of declared fields."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.coordinator.compiler import language_compiler
from node.errors import RequestInvalid
from node.language import codec
from node.language.definition import ValidationIssue
from node.language.inputs import describe_mismatch, read_field
from node.language.loading.loader import load
from node.language.values import from_json
from node.values.input_binding import bind_opaque_inputs
from node.values.references import PayloadReference, object_of
from tests.support.step_driver import run_local
from tests.transcripts import Transcribed, transcribed

SIZES = {"type": "string", "choices": ["S", "M"]}
DATE, DATETIME = {"format": "date"}, {"type": "string", "format": "datetime"}


def declaring(field: dict[str, Any], language: int = 2) -> dict[str, Any]:
    step = {"id": "a", "type": "number", "data": {"value": 1}}
    return {"language": language, "inputs": {"x": field}, "nodes": [step]}


@pytest.mark.parametrize(
    ("field", "value", "refusal"),
    [
        (SIZES, "M", ""),
        (SIZES, "m", transcribed('"S", "M"')),
        (SIZES, 1, transcribed("string", "number")),
        ({"choices": [1, 2.5]}, 1, ""),
        ({"choices": [1, 2.5]}, True, transcribed("1, 2.5")),
        ({"choices": [1]}, {}, transcribed("1")),
        ({"type": "array", "choices": ["a", "b"]}, ["b", "a"], ""),
        ({"type": "array", "choices": ["a", "b"]}, ["a", ["b"]], transcribed('"a", "b"')),
        (DATE, "2028-02-29", ""),
        (DATE, "2026-02-29", transcribed("2026-01-31")),
        (DATE, "20260131", transcribed("2026-01-31")),
        (DATE, 5, transcribed("string", "number")),
        (DATETIME, "2026-01-31T12:00:00+05:30", ""),
        (
            DATETIME,
            "2026-01-31T12:00:00",
            transcribed("2026-01-31T12:00:00+01:00"),
        ),
        ({"format": "lines"}, "a\nb", ""),
    ],
)
def test_a_value_is_validated_against_its_declaration(
    field: Any, value: Any, refusal: str | Transcribed
) -> None:
    problems: list[ValidationIssue] = []
    assert describe_mismatch(read_field("x", field, "x", problems), from_json(value)) == refusal
    assert not problems


@pytest.mark.parametrize(
    ("field", "paths"),
    [
        ({"title": 5, "format": [], "colour": 1}, ["colour", "title", "format"]),
        ({"type": "number", "format": "date"}, ["format"]),
        ({"type": "boolean", "choices": [True]}, ["choices"]),
        ({"choices": []}, ["choices"]),
        ({"choices": list(range(1001))}, ["choices"]),
        ({"type": "string", "choices": ["a", 1, "a", {}]}, ["choices[1]", "choices[2]", "choices[3]"]),
        (SIZES | {"default": "L"}, ["default"]),
        (DATE | {"default": "today"}, ["default"]),
    ],
)
def test_every_fault_of_a_declaration_is_named(field: Any, paths: list[str]) -> None:
    problems: list[ValidationIssue] = []
    read_field("x", field, "form.x", problems)
    assert [problem.path for problem in problems] == [f"form.x.{path}" for path in paths]


def test_a_run_takes_only_one_of_the_choices() -> None:
    definition = load(declaring(SIZES))
    assert run_local(definition, {"x": "S"}).error is None
    error = run_local(definition, {"x": "XL"}).error
    assert error is not None
    assert error.message == transcribed("'x'", '"S", "M"')


def test_v1_ignores_inputs_with_these_keys_like_the_original() -> None:
    assert not load(declaring(SIZES | {"required": True}, language=1)).inputs


def test_a_value_that_the_leader_cannot_read_is_left_to_the_worker() -> None:
    bind = language_compiler()(json.dumps(declaring(SIZES)).encode()).bind
    assert bind is not None
    given = object_of([(codec.encode("x"), PayloadReference(b"a" * 32, 70_000, 0xDB).encoded())])
    assert bind_opaque_inputs(bind, given) == given
    with pytest.raises(RequestInvalid, check=transcribed()):
        bind_opaque_inputs(bind, codec.encode({"x": ""}))
