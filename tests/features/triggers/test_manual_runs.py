"""Tests manual runs of schedules on a real node."""

from __future__ import annotations

import json
import time
from typing import Any
from urllib.error import HTTPError

import pytest

from tests.support.nodes.embedded_node import Tenant
from tests.transcripts import transcribed


def test_a_repeated_request_starts_one_run_though_its_inputs_have_the_time_in_them(tenant: Tenant) -> None:
    workflow = {"nodes": [{"id": "a", "type": "text_input", "data": {"text": "hi"}}], "edges": []}
    tenant.request("POST", "/v1/workflows", {"id": "report", "workflow": workflow})
    body = {"workflow": "report", "when": {"cron": "0 2 * * *"}, "inputs": {"day": "{{ schedule.time }}"}}
    for name in ("nightly", "weekly"):
        tenant.request("PUT", f"/v1/schedules/{name}", body)
    first = tenant.request("POST", "/v1/schedules/nightly/run", {"key": "k"})
    time.sleep(0.01)  # Times have millisecond precision.
    again = tenant.request("POST", "/v1/schedules/nightly/run", {"key": "k"})
    assert first["id"] == again["id"]
    status, why = refusal(tenant, "POST", "/v1/schedules/weekly/run", {"key": "k"})
    assert (status, first["id"] in why) == (422, True)


def refusal(tenant: Tenant, *request: Any) -> tuple[int, str]:
    with pytest.raises(HTTPError) as refused:
        tenant.request(*request)
    with refused.value as answer:
        return answer.code, json.loads(answer.read())["detail"]


def test_a_schedule_rejects_an_uploaded_file_that_would_expire_before_its_run(tenant: Tenant) -> None:
    workflow = {"nodes": [{"id": "a", "type": "text_input", "data": {"text": "hi"}}], "edges": []}
    tenant.request("POST", "/v1/workflows", {"id": "report", "workflow": workflow})
    inputs = {"logo": {"$payload": "5d" * 32}}
    body = {"workflow": "report", "when": {"cron": "0 2 * * *"}, "inputs": inputs}
    status, why = refusal(tenant, "PUT", "/v1/schedules/nightly", body)
    assert (status, why) == (400, transcribed())
