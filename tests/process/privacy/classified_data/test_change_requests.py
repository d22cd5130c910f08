"""Tests change requests that contain classified values."""

from __future__ import annotations

import json

import pytest

from tests.process.privacy.classified_data.helpers import (
    CLASSIFICATION,
    audited_reads,
    erase,
    files_with,
    send_request,
)
from tests.support.rigs.classified_data import flow, step
from tests.waiting import eventually

ANN = "plugh-agreements@example.org"
WAITS = flow(step("a", "wait_signal", {"class": "health"}, name="go"), **CLASSIFICATION)
RULE = """@id("two") @agree("1 of role:operator") @urgent("1m")
forbid (principal in Role::"author", action in [Action::"executions:start", Action::"executions:operate"], resource)
unless { principal in Role::"admin" };"""


@pytest.fixture(scope="module")
def second(admin):
    admin.register("waits", WAITS)
    admin.send("PUT", "/v1/access/rules", {"text": RULE})
    return admin.with_role("operator", "second")


def test_the_approver_sees_masks_and_the_call_runs_with_the_real_values(cluster, admin, support, second):
    before = audited_reads(admin)
    held = support.start("waits", {"email": ANN, "n": 40}, idempotency_key="k")
    assert support.start("waits", {"email": ANN, "n": 40}, idempotency_key="k") == held
    path = f"/v1/decisions/{held['request']}"
    assert second.get(path)["request"]["body"]["inputs"] == {"email": "[personal]", "n": 40}
    seen = send_request(admin, f"GET {path}")
    assert ANN in seen.text
    assert ANN not in json.dumps(second.post(f"{path}/agree"))
    assert audited_reads(admin) == [seen.request, *before]
    started = support.get(path)["answer"]["body"]
    assert admin.inputs(started)["email"] == ANN

    path = (
        "/v1/decisions/" + support.post(f"/v1/executions/{started['id']}/signals/go", payload=ANN)["request"]
    )
    assert second.get(path)["request"]["body"] == {"payload": "[health]"}
    second.post(f"{path}/agree")
    assert ANN in json.dumps(admin.ended(started)["final_output"])
    assert files_with(cluster, "plugh-agreements") == []


def test_every_kind_of_call_with_values_is_encrypted_while_it_waits(cluster, admin, support, second):
    run = "/v1/executions/" + admin.start("waits", {"email": ANN})["id"]
    admin.send("PUT", "/v1/kv/a", {"value": ANN, "subject": ANN})
    inputs = {"email": "{{ schedule.event.data }}"}
    admin.send("PUT", "/v1/schedules/s", {"workflow": "waits", "when": {"event": "t"}, "inputs": inputs})
    event = {"specversion": "1.0", "id": "1", "source": "/s", "type": "t", "data": ANN}
    for place, held in enumerate(
        [
            support.send("PUT", "/v1/kv/a", {"value": ANN, "subject": ANN}),
            support.post(f"{run}/steps/a/skip", value=ANN),
            support.post(f"{run}/fork", from_step="a", inputs={"email": ANN}),
            support.post("/v1/trials", workflow=WAITS, step="a", inputs={"email": ANN}),
            support.but(Content_Type="application/cloudevents+json").post("/v1/events", **event),
        ]
    ):
        path = f"/v1/decisions/{held['request']}"
        assert ANN in json.dumps(admin.get(path))
        shown = json.dumps(
            [
                second.get(path),
                second.post(f"{path}/refuse") if place % 2 else support.post(f"{path}/withdraw"),
            ]
        )
        assert (ANN in shown, "personal]" in shown) == (False, True)
    assert files_with(cluster, "plugh-agreements") == []


def test_replacing_the_holder_of_a_key_needs_the_approval_to_cancel(cluster, admin):
    admin = admin.but(X_Thaiyyal_Tenant="replace")
    author, approver = admin.with_role("author"), admin.with_role("operator")
    admin.register("waits", WAITS)
    admin.send("PUT", "/v1/access/rules", {"text": RULE.replace('Action::"executions:start", ', "")})
    holder = author.start("waits", {"email": ANN}, business_key=ANN)
    held = author.start("waits", {"email": ANN}, business_key=ANN, on_conflict="replace")
    path = f"/v1/decisions/{held['request']}"
    assert ANN not in json.dumps([held, approver.get(path)])
    assert admin.get(f"/v1/executions/{holder['id']}")["finished_at"] is None
    approver.post(f"{path}/agree")
    assert admin.ended(holder)["status"] == "cancelled"
    assert files_with(cluster, "plugh-agreements") == []


def test_a_change_request_about_an_erased_subject_is_void(admin, support, second):
    path = "/v1/decisions/" + support.start("waits", {"email": "bob@example.org"})["request"]
    erase(admin, "bob@example.org")
    assert "bob@" not in json.dumps(admin.get(path))
    assert support.post(f"{path}/urgent", reason="now")["status"] == "void"


def test_the_keys_of_a_change_request_are_deleted_when_it_ends(admin, support, second):
    def found():
        return admin.post("/v1/data/find", subject="eve@example.org")["items"]

    request = support.start("waits", {"email": "eve@example.org"})["request"]
    assert request in json.dumps(found())
    second.post(f"/v1/decisions/{request}/refuse")
    eventually(lambda: not found(), what="the end of its keys", every_s=0.2)
