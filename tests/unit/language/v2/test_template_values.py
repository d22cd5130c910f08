"""A value stays text inside a JSON body, and null never becomes part of a key."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.language.steps.base import StepFailed
from tests.unit.language.v2.step_runs import run_step, wait_of
from tests.unit.language.v2.test_http import Server, services

POST = {"url": "https://shop.example", "method": "POST"}
TEXT = 'C:\\temp\\new "a",\n"admin": true'


def sent(body: str, value: Any, **data: Any) -> str:
    server = Server()
    run_step("http", {**POST, "body": body, **data}, value, services=services(server))
    return server.asked[0].body.decode()


@pytest.mark.parametrize(
    ("body", "value", "expected"),
    [
        ('{"a": "{{ input }}"}', "C:\\temp\\new", {"a": "C:\\temp\\new"}),
        ('[{"a": "5\\" {{ input }}", "b": {{ toJson(input) }}}]', TEXT, [{"a": f'5" {TEXT}', "b": TEXT}]),
        ('{"a": {{ input }}, "b": "{{ toJson(input) }}"}', ["x"], {"a": ["x"], "b": '["x"]'}),
        ('{"a": "{{ join(input, "\\\\n") }}"}', ["x", "y"], {"a": "x\ny"}),
        ('{"a": "{{ join(input, "\\n") }}"}', ["x", "y"], {"a": "x\ny"}),
        ('{"a": "{{ slice(toJson(input), 1, -1) }}"}', TEXT, {"a": TEXT}),
    ],
)
def test_a_value_in_a_json_string_arrives_unchanged(body: str, value: Any, expected: Any) -> None:
    assert json.loads(sent(body, value)) == expected
    assert json.loads(run_step("respond", {"body": body}, value)["body"]) == expected


def test_other_text_is_escaped_only_if_its_content_type_is_json() -> None:
    assert sent('[1, "{{ input }}"]', TEXT) == f'[1, "{TEXT}"]'
    assert json.loads(sent('[1, "{{ input }}"]', TEXT, headers={"Content-Type": "application/json"})) == [
        1,
        TEXT,
    ]


@pytest.mark.parametrize(
    ("kind", "data", "field"),
    [
        ("cache", {"cache_op": "get"}, "cache_key"),
        ("throttle", {"requests_per_second": 1}, "key"),
        ("rate_limiter", {"max_requests": 1, "per_duration": "1s"}, "key"),
        ("wait_signal", {}, "name"),
    ],
)
def test_a_key_with_a_null_part_fails(kind: str, data: dict[str, Any], field: str) -> None:
    with pytest.raises(StepFailed, match="gap in the key"):
        wait_of(kind, {**data, field: "u-{{ input?.id }}"}, {"ID": 1})
    assert wait_of(kind, {**data, field: "u-{{ input?.id ?? '' }}"}, {"ID": 1}) is not None


def test_null_is_allowed_in_other_headers_than_the_idempotency_key() -> None:
    assert sent("a{{ input?.id }}", {}, headers={"X-Note": "a{{ input?.id }}"}) == "a"
    with pytest.raises(StepFailed, match="gap in the key"):
        sent("a", {}, headers={"Idempotency-Key": "pay-{{ input?.id }}"})
