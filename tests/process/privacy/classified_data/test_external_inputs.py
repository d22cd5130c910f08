"""Tests that data from signed links, webhooks and uploads is stored under its execution's keys or not at all."""

from __future__ import annotations

import json
from urllib.parse import urlsplit

import pytest

from tests.process.privacy.classified_data.helpers import (
    CLASSIFICATION,
    audited_reads,
    erase,
    files_with,
    send_request,
)
from tests.support.rigs.classified_data import Person, Refused, flow, step
from tests.transcripts import transcribed

ANN = "plugh-strangers@example.org"
EMAIL = "{{ inputs.email }}"


def test_a_link_decrypts_what_its_pending_approval_shows_and_encrypts_uploaded_files(cluster, admin, support):
    shown = {"title": EMAIL, "show": {"big": "{{ inputs.more }}"}, "form": {"scan": {"type": "bytes"}}}
    mail = step("mail", "expression", {"class": "payment"}, expression='link("ask", inputs.email)')
    ask = step("ask", "approval", {"class": "health"}, link=True, **shown)
    started = admin.start(
        flow(mail, ask, edges="mail>ask", **CLASSIFICATION), {"email": ANN, "more": "big one" * 9000}
    )
    path = f"/v1/executions/{started['id']}"
    support.soon(f"{path}/questions/ask", "title")
    link, browser = (
        urlsplit(admin.get(path)["node_results"]["mail"]).path,
        Person(admin.node, Accept="text/html"),
    )
    page = send_request(browser, f"GET {link}")
    assert ANN in page.text
    assert "big one" in page.text
    part = "--b\r\nContent-Disposition: form-data; name={}\r\n\r\n{}\r\n".format
    form = part("approved", "true") + part('scan; filename="s.txt"', ANN) + "--b--\r\n"
    sent = send_request(
        browser.but(Content_Type="multipart/form-data; boundary=b"), f"POST {link}", form.encode()
    )
    assert sent.status == 200, sent.text
    result = admin.ended(started)["final_output"]
    assert (result["by"], "s.txt" in json.dumps(result)) == ("link", True)
    over = send_request(browser, f"GET {link}")
    assert ("approved" in over.text, ANN in over.text) == (True, False)
    assert support.get(f"{path}/questions/ask")["decisions"][0]["answer"]["scan"] == "[health]"
    assert list(map(audited_reads(admin).count, (page.request, sent.request, over.request))) == [1, 0, 0]
    assert files_with(cluster, "plugh-strangers") == []


def create_webhook(admin, name, workflow, **more):
    admin.register(name, workflow)
    inputs = {"email": "{{ schedule.event.body.email }}"}
    body = {"workflow": name, "when": {"hook": True, "answer": True}, "inputs": inputs, **more}
    admin.send("PUT", f"/v1/schedules/{name}", body)
    return "POST " + urlsplit(admin.get(f"/v1/schedules/{name}")["address"]).path


def test_a_classified_webhook_stores_nothing_outside_the_execution_and_returns_masks(cluster, admin):
    echo = flow(step("a", "expression", expression="inputs.email"), **CLASSIFICATION)
    hook, sender = (
        create_webhook(admin, "echo", echo, concurrency={"key": "inputs.email"}),
        Person(admin.node),
    )
    assert send_request(sender, hook, {"email": ANN}).text == "[personal]"
    assert send_request(sender, hook, {ANN: 1}).status == 422
    [refused, _] = admin.get("/v1/schedules/echo/log")["items"]
    with pytest.raises(Refused, check=transcribed()):
        admin.post("/v1/schedules/echo/run", delivery=refused["delivery"])
    assert files_with(cluster, "plugh-strangers") == []


@pytest.mark.parametrize("mapping", [{}, {"inputs": {"email": "{{ request.body.email }}"}}])
def test_a_classified_input_is_not_readable_in_the_request(cluster, admin, mapping):
    echo = flow(step("a", "expression", expression="inputs.request.body.email"), **CLASSIFICATION)
    admin.register("filled", echo)
    webhook = admin.send(
        "PUT", "/v1/webhooks/filled", {"workflow": "filled", "wait_for_result": True, **mapping}
    )
    reply = send_request(Person(admin.node), f"POST {urlsplit(webhook['url']).path}", {"email": ANN})
    assert reply.text.startswith("["), reply.text
    assert files_with(cluster, "plugh-strangers") == []


def test_a_failure_handler_gets_the_masked_error(admin):
    admin.register("told", flow(step("a", "expression", expression="inputs.reason")))
    fails = flow(step("a", "fail", message=EMAIL), **CLASSIFICATION)
    send_request(Person(admin.node), create_webhook(admin, "fails", fails, tell="told"), {"email": ANN})
    [told] = admin.soon("/v1/executions?workflow=told", "executions")
    assert admin.ended(told)["final_output"] == "[personal]"
    with pytest.raises(Refused, check=transcribed()):
        create_webhook(admin, "fails", fails, tell="fails")


def test_an_upload_used_by_a_signal_is_erased_with_the_data_subject(admin):
    started = admin.start(
        flow(step("a", "wait_signal", {"class": "health"}, name="go"), **CLASSIFICATION),
        {"email": "bob@example.org"},
    )
    name = admin.send("PUT", "/v1/payloads", "a scan")["payload"]
    admin.post(f"/v1/executions/{started['id']}/signals/go", payload={"$payload": name})
    assert "a scan" in json.dumps(admin.ended(started))
    erase(admin, "bob@example.org")
    with pytest.raises(Refused, match="404"):
        admin.get(f"/v1/payloads/{name}")


def test_external_classification_applies_to_the_original_api(admin, support):
    admin.register("old", {"nodes": [{"id": "a", "data": {"value": 7}}], "edges": []})
    admin.send("PUT", "/v1/data/marks/old", {"steps": {"a": ["health"]}})
    assert support.post("/api/v1/workflow/execute/old")["results"]["final_output"] == "[health]"
