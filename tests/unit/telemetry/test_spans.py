"""Tests for the spans that a worker emits for attempts and their steps."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from node.language.messages import SegmentResult, StepError, Task
from node.process.spans import record_task_spans
from node.worker.messages import SegmentKind

KIND = SegmentKind(True, "ask", "http", 1, 2, names=((0, "ask", "http"),))
ANSWERED = {"http.request.method": "GET", "http.response.status_code": 404}


def step_span(error: StepError | None, requests: dict[str, Any]) -> dict[str, Any]:
    emitted: list[tuple[str, dict[str, Any]]] = []
    tracer: Any = SimpleNamespace(span=lambda name, *ids, **more: emitted.append((name, more)))
    task = Task("x", 0, (), 1, b"", {}, None, None, None, None, "", None, trace="00-…")
    result = SegmentResult({}, (), None, {} if error else {0: (0, 1000)}, error)
    record_task_spans(tracer, task, KIND, result, 1.0, 2.0, requests)
    assert [name for name, _ in emitted] == ["task http", "step http"]
    return emitted[1][1]


@pytest.mark.parametrize(
    ("code", "requests", "kind", "error_type"),
    [
        ("http_status", {"ask": ANSWERED}, "client", "404"),
        ("http_bad_json", {"ask": ANSWERED | {"http.response.status_code": 200}}, "client", "http_bad_json"),
        ("http_failed", {"ask": {"http.request.method": "GET"}}, "client", "http_failed"),
        ("url_refused", {}, "internal", "url_refused"),
    ],
)
def test_a_failed_request_uses_its_status_as_the_error_type_if_it_has_one(
    code: str, requests: dict[str, Any], kind: str, error_type: str
) -> None:
    span = step_span(StepError(code, "no", "ask"), requests)
    assert (span["kind"], span["error"]) == (kind, error_type)


def test_a_status_that_was_expected_is_no_error() -> None:
    span = step_span(None, {"ask": ANSWERED})
    assert (span["error"], span["attributes"]["http.response.status_code"]) == ("", 404)
