"""A field of an `http`, `respond` or `approval` step that is missing, misplaced or misspelled is refused."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.coordinator.payload_validation import check_payload

URL = {"url": "https://shop.example"}


@pytest.mark.parametrize(
    ("kind", "data", "path"),
    [
        ("http", {**URL, "body": {"n": 1}}, "data"),
        ("http", {**URL, "body": {"n": 1}, "method": "GET"}, None),
        ("http", {**URL, "headers": {"method": "DELETE"}}, "data.headers.method"),
        ("http", {**URL, "headers": {"Timeout": "Second-30", "client": "shop"}}, None),
        ("http", {**URL, "headers": {"idempotecy-key": "a"}}, "data.headers.idempotecy-key"),
        (
            "http",
            {**URL, "headers": {"IDEMPOTENCY-KEY": "a", "IdempotencyKey": "a", "X-Authorization": "a"}},
            None,
        ),
        (
            "http",
            {**URL, "method": "POST", "body": {"headers": {"Idempotency-Key": "a"}}},
            "data.body.headers",
        ),
        ("http", {**URL, "method": "POST", "body": {"headers": {"Reply-To": "a"}, "timeout": 5}}, None),
        ("respond", {"headers": {"status": "303"}}, "data.headers.status"),
        ("approval", {"show": {"approvers": ["ann"]}}, "data.show.approvers"),
        ("approval", {"approvers": ["ann"], "show": {"approvers": ["ann"], "name": "Bo"}}, None),
    ],
)
def test_only_the_mistake_is_refused(kind: str, data: dict[str, Any], path: str | None) -> None:
    report = check_payload(json.dumps({"language": 2, "nodes": [{"id": "a", "type": kind, "data": data}]}))
    assert [each.path for each in report.problems] == ([f"nodes[0].{path}"] if path else [])
