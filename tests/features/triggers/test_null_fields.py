"""Tests that null in any field of a schedule, webhook or calendar is accepted, or rejected as a client error."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from node.features.triggers.definition import ScheduleBody
from node.features.triggers.webhooks.definition import WebhookBody
from tests.support.nodes.api_server import serve
from tests.support.nodes.embedded_node import Tenant

WORKFLOW = {"id": "w", "workflow": {"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}}
SCHEME = {"header": "X-Signature", "algorithm": "sha256", "encoding": "hex", "prefix": "v1="}
WHEN = (
    {"cron": "0 0 * * *", "zone": "UTC"},
    {"cron": "0 0 * * *", "every": "1h"},
    {"every": "1h"},
    {"every": "1d", "zone": "UTC", "from": "2027-01-04T08:00"},
    {"at": ["2400-01-04T08:00"], "zone": "UTC"},
    {"event": "paid", "source": "shop", "zone": "UTC"},
    {
        "hook": True, "signed": SCHEME, "secret": ["s"], "answer": False, "zone": "UTC", "methods": ["POST"],
        "cors_origins": ["*"], "deduplicate_by": "body.id", "retry_failed": False, "status": 200,
        "unsigned_get": False,
    },
    {
        "kafka.messages": {"topic": "t"}, "begin": "latest", "batch": 2, "batch_within": "1s", "prefetch": 4,
        "equal_messages": True, "skip_unstorable": False, "queue": "q", "node_labels": {"a": "b"}, "version": "1",
        "zone": "UTC",
    },
)  # fmt: skip
NESTED = {
    "concurrency": {"max": 1, "on_full": "queue", "key": "1"},
    "signal": {"name": "go", "key": "schedule.event.id", "payload": "1", "start": False},
    "tags": {"a": "b"},
    "inputs": {"a": 1},
    "after": ["other"],
}
CALENDAR = {"open": ["MON"], "closed": [{"on": "2027-01-06", "why": "Epiphany"}], "until": "2030-01-01"}


def with_one_null(value: Any) -> Iterator[Any]:
    """Yield a copy of the value for each field and item, at any depth, in which that one is null."""
    if isinstance(value, dict):
        for name, each in value.items():
            yield from ({**value, name: changed} for changed in (None, *with_one_null(each)))
    elif isinstance(value, list):
        yield from ([changed] for changed in (None, *with_one_null(value[0])))


def requests() -> Iterator[tuple[str, str, dict[str, Any]]]:
    for when in (changed for each in WHEN for changed in with_one_null(each)):
        yield "PUT", "/v1/schedules/s", {"workflow": "w", "when": when}
        yield "POST", "/v1/schedules:preview", {"when": when}
    nested = [changed for name, each in NESTED.items() for changed in with_one_null({name: each})]
    for fields in (*({name: None} for name in ScheduleBody.__struct_fields__), *nested):
        yield "PUT", "/v1/schedules/s", {"workflow": "w", "when": {"event": "paid"}, **fields}
    signed = with_one_null({"signature": SCHEME, "secret": ["s"], "methods": ["POST"], "cors_origins": ["*"]})
    for fields in (*({name: None} for name in WebhookBody.__struct_fields__), *nested, *signed):
        yield "PUT", "/v1/webhooks/h", {"workflow": "w", **fields}
    yield from (("PUT", "/v1/calendars/c", body) for body in with_one_null(CALENDAR))


async def test_null_in_any_field_is_never_a_server_error(tenant: Tenant) -> None:
    tenant.request("POST", "/v1/workflows", WORKFLOW)
    statuses = set()
    async with serve(tenant) as served:
        for method, path, body in requests():
            async with served.http.request(method, path, json=body) as response:
                assert response.status < 500, (path, body)
                statuses.add((path, response.status))
    assert {path for path, status in statuses if status == 400} == {path for _, path, _ in requests()}


@pytest.mark.parametrize(("when", "field"), [({}, "when.every"), ({"cron": "0 0 * * *"}, "when")])
async def test_a_null_interval_is_rejected_by_name(tenant: Tenant, when: dict[str, Any], field: str) -> None:
    body = {"workflow": "w", "when": {**when, "every": None}}
    async with serve(tenant) as served, served.http.put("/v1/schedules/s", json=body) as response:
        assert (response.status, (await response.json())["problems"][0]["path"]) == (400, field)
