"""Tests for n8n's timeout, error workflow, unawaited sub-workflows and webhook responses."""

from __future__ import annotations

import pytest

from tests.importers.n8n.test_n8n_report import graph, imported, line, node, report_entry, when_paid
from tests.importers.runner import run

WAIT = node("Wait", "wait", 1.1, {"amount": 90, "unit": "seconds"})
HOOK = node("Hook", "webhook", 2, {"responseMode": "responseNode"})
ON_ERROR = line(node("Done", "noOp"), start=node("Failed", "errorTrigger")) | {"id": "7", "name": "Alert"}


@pytest.mark.parametrize(
    ("seconds", "status"), [(60, "failed"), (1e99, "completed"), (-1, "completed"), ("x", "completed")]
)
def test_the_timeout_is_a_deadline(seconds, status):
    assert run(imported(line(WAIT) | {"settings": {"executionTimeout": seconds}})).status == status


def test_the_error_workflow_is_the_failure_handler():
    made = imported([line(WAIT) | {"name": "Order", "settings": {"errorWorkflow": "7"}}, ON_ERROR])
    assert [tree.get("policy") for tree in made.workflows.values()] == [{"on_failure": "alert"}, None]
    failure = {
        "execution_id": "x1",
        "workflow": "order",
        "error": {"code": "no", "message": "No", "step": "wait"},
    }
    assert run(made, failure, workflow="alert").output == [
        {
            "execution": {"id": "x1", "error": {"message": "No"}, "lastNodeExecuted": "wait"},
            "workflow": {"id": "order", "name": "order"},
        }
    ]


def test_an_error_workflow_outside_the_file_is_required():
    made = imported(line(WAIT) | {"settings": {"errorWorkflow": "abc"}})
    assert [(each.kind, each.name) for each in made.to_make] == [("workflow", "abc")]


def test_a_workflow_with_an_error_trigger_handles_its_own_failures():
    made = imported(graph([node("Start", "manualTrigger"), node("Failed", "errorTrigger")]))
    main, handler = made.workflows.values()
    assert (main["policy"], handler.get("policy")) == ({"on_failure": handler["workflow_id"]}, None)


@pytest.mark.parametrize("mode", ["once", "each"])
def test_a_workflow_that_is_not_waited_for_passes_its_items_on(mode):
    call = node(
        "Call",
        "executeWorkflow",
        1.1,
        {"workflowId": "7", "mode": mode, "options": {"waitForSubWorkflow": False}},
    )
    made = imported([line(call) | {"name": "Main"}, line(WAIT) | {"id": "7", "name": "Slow"}])
    ran = run(made, {"items": [{"n": 1}, {"n": 2}]})
    assert (ran.output, ran.waited_s) == ([{"n": 1}, {"n": 2}], 0)


def respond(**options):
    return node(
        "Reply", "respondToWebhook", 1.1, {"respondWith": "text", "responseBody": "ok", "options": options}
    )


@pytest.mark.parametrize(("status", "shop"), [(201, "north"), ("={{ 200 + 1 }}", "={{ $json.body.shop }}")])
def test_a_response_has_its_status_and_permitted_headers(status, shop):
    entries = [{"name": "X-Shop", "value": shop}, {"name": "Set-Cookie", "value": "a=1"}]
    made = imported(
        line(respond(responseCode=status, responseHeaders={"entries": entries}), WAIT, start=HOOK)
    )
    sent = run(made, {"request": {"body": {"shop": "north"}}}).results["reply_send"]
    assert sent == {"status": 201, "headers": {"X-Shop": "north"}, "body": "ok"}
    assert "Set-Cookie" in report_entry(made, "Reply").how


def test_a_response_without_items_is_not_sent():
    made = imported(line(when_paid(), respond(), start=HOOK))
    assert "reply_send" not in run(made, {"request": {"body": {}}}).results
    assert report_entry(made, "Reply").verdict == "same"


def test_a_response_in_a_loop_is_reported():
    nodes = [HOOK, node("Loop", "splitInBatches", 3), respond()]
    made = imported(graph(nodes, ("Hook", "Loop"), ("Loop", "Reply", 1), ("Reply", "Loop")))
    assert (run(made).status, report_entry(made, "Reply").verdict) == ("completed", "different")
