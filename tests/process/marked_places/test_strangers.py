"""Links, hooks and uploads: what comes from outside is kept under its execution's keys, or not at all."""

from __future__ import annotations

import json
from urllib.parse import urlsplit

import pytest

from tests.marked import Person, Refused, flow, step
from tests.process.marked_places.asking import MARKS, answer_to, erase, files_with, reads_in
from tests.transcripts import transcribed

ANN = "plugh-strangers@example.org"
EMAIL = "{{ inputs.email }}"


def test_a_link_opens_what_its_open_question_shows_and_seals_its_files(cluster, admin, support):
    shown = {"title": EMAIL, "show": {"big": "{{ inputs.more }}"}, "form": {"scan": {"type": "bytes"}}}
    mail = step("mail", "expression", {"class": "payment"}, expression='link("ask", inputs.email)')
    ask = step("ask", "approval", {"class": "health"}, link=True, **shown)
    started = admin.start(
        flow(mail, ask, edges="mail>ask", **MARKS), {"email": ANN, "more": "big one" * 9000}
    )
    path = f"/v1/executions/{started['id']}"
    support.soon(f"{path}/questions/ask", "title")
    link, browser = (
        urlsplit(admin.get(path)["node_results"]["mail"]).path,
        Person(admin.node, Accept="text/html"),
    )
    page = answer_to(browser, f"GET {link}")
    assert ANN in page.text
    assert "big one" in page.text
    part = "--b\r\nContent-Disposition: form-data; name={}\r\n\r\n{}\r\n".format
    form = part("approved", "true") + part('scan; filename="s.txt"', ANN) + "--b--\r\n"
    sent = answer_to(
        browser.but(Content_Type="multipart/form-data; boundary=b"), f"POST {link}", form.encode()
    )
    assert sent.status == 200, sent.text
    result = admin.ended(started)["final_output"]
    assert (result["by"], "s.txt" in json.dumps(result)) == ("link", True)
    over = answer_to(browser, f"GET {link}")
    assert ("approved" in over.text, ANN in over.text) == (True, False)
    assert support.get(f"{path}/questions/ask")["decisions"][0]["answer"]["scan"] == "[health]"
    assert list(map(reads_in(admin).count, (page.request, sent.request, over.request))) == [1, 0, 0]
    assert files_with(cluster, "plugh-strangers") == []


def hook_for(admin, name, workflow, **more):
    admin.register(name, workflow)
    inputs = {"email": "{{ schedule.event.body.email }}"}
    body = {"workflow": name, "when": {"hook": True, "answer": True}, "inputs": inputs, **more}
    admin.send("PUT", f"/v1/schedules/{name}", body)
    return "POST " + urlsplit(admin.get(f"/v1/schedules/{name}")["address"]).path


def test_a_hook_of_a_marked_workflow_keeps_nothing_beside_the_run_and_answers_with_masks(cluster, admin):
    echo = flow(step("a", "expression", expression="inputs.email"), **MARKS)
    hook, sender = hook_for(admin, "echo", echo, concurrency={"key": "inputs.email"}), Person(admin.node)
    assert answer_to(sender, hook, {"email": ANN}).text == "[personal]"
    assert answer_to(sender, hook, {ANN: 1}).status == 422
    [refused, _] = admin.get("/v1/schedules/echo/log")["items"]
    with pytest.raises(Refused, check=transcribed()):
        admin.post("/v1/schedules/echo/run", delivery=refused["delivery"])
    assert files_with(cluster, "plugh-strangers") == []


def test_who_is_told_of_a_failed_run_gets_the_mask_of_its_error(admin):
    admin.register("told", flow(step("a", "expression", expression="inputs.reason")))
    fails = flow(step("a", "fail", message=EMAIL), **MARKS)
    answer_to(Person(admin.node), hook_for(admin, "fails", fails, tell="told"), {"email": ANN})
    [told] = admin.soon("/v1/executions?workflow=told", "executions")
    assert admin.ended(told)["final_output"] == "[personal]"
    with pytest.raises(Refused, check=transcribed()):
        hook_for(admin, "fails", fails, tell="fails")


def test_an_upload_that_a_signal_names_goes_with_the_person(admin):
    started = admin.start(
        flow(step("a", "wait_signal", {"class": "health"}, name="go"), **MARKS), {"email": "bob@example.org"}
    )
    name = admin.send("PUT", "/v1/payloads", "a scan")["payload"]
    admin.post(f"/v1/executions/{started['id']}/signals/go", payload={"$payload": name})
    assert "a scan" in json.dumps(admin.ended(started))
    erase(admin, "bob@example.org")
    with pytest.raises(Refused, match="404"):
        admin.get(f"/v1/payloads/{name}")


def test_marks_beside_a_workflow_count_at_the_route_of_the_original(admin, support):
    admin.register("old", {"nodes": [{"id": "a", "data": {"value": 7}}], "edges": []})
    admin.send("PUT", "/v1/data/marks/old", {"steps": {"a": ["health"]}})
    assert support.post("/api/v1/workflow/execute/old")["results"]["final_output"] == "[health]"
