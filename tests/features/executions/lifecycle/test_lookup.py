"""Finds executions by business key, through the API and the CLI."""

import json

import pytest

from node.coordinator.state.store import history
from tests.support.rigs.classified_data import flow, step
from tests.waiting import eventually
from thaiyyal.client import ApiError

WAITS = flow(step("go", "wait_signal", name="go"))
ENDS = flow(step("one", "expression", expression="1"))


def test_a_key_is_found_alone_or_with_its_workflow(tenant):
    with tenant.client() as client:
        client.register_workflow(WAITS, workflow_id="order")
        client.register_workflow(ENDS, workflow_id="invoice")
        order, invoice, slash = (
            client.start(workflow_id=workflow, business_key=key).id
            for workflow, key in (("order", "4711"), ("invoice", "4711"), ("order", "2027/17"))
        )
        client.wait(invoice)
        for text, expected in {
            "4711": [invoice, order],
            "order / 4711": [order],
            "invoice/4711": [invoice],
            "2027/17": [slash],
            "order / 2027/17": [slash],
            "471": [],
            "order /": [],
        }.items():
            assert [each.id for each in client.list(lookup=text).executions] == expected, text
        assert [each.id for each in client.list(text="027/1").executions] == [slash]
        assert [each.id for each in client.list(text=f"{order}:pay:1").executions] == [order]
        assert not client.list(lookup="order/4711", workflow="invoice").executions
        with pytest.raises(ApiError) as raised:
            client.list(lookup="a", business_key="b")
        assert raised.value.status == 400
    listed = json.loads(tenant.cli("executions", "list", "--lookup", "order / 4711", "--json").stdout)
    assert [each["id"] for each in listed["executions"]] == [order]
    assert "2027/17" in tenant.cli("executions", "list").stdout


def test_an_old_key_is_on_the_first_page_of_a_search_that_needs_a_scan(tenant, monkeypatch):
    monkeypatch.setattr(history, "SEARCHED_ROWS_MAX", 1)
    with tenant.client() as client:
        client.register_workflow(ENDS, workflow_id="invoice")
        old, *_ = (client.wait(client.start(workflow_id="invoice", business_key=key).id) for key in "xyz")
        eventually(lambda: not client.list(text=old.id).executions, what="the executions are on disk")
        assert [each.id for each in client.list(lookup="x", since="1h").executions] == [old.id]


def test_a_search_finds_the_same_text_in_a_running_and_an_ended_execution(tenant):
    texts = ["müller", "MU\u0308LLER", "заказ", 'з "7"\\', "köln", "city:KÖLN", "100%"]
    with tenant.client() as client:
        client.register_workflow(WAITS, workflow_id="order")
        key, tags = 'MÜLLER-Заказ "7"\\', {"city": "KÖLN", "paid": "100%"}
        id = client.start(workflow_id="order", business_key=key, tags=tags).id

        def found():
            return [text for text in [*texts, "u00dc", "1%0"] if client.list(text=text).executions]

        assert found() == texts
        client.signal(id, "go")
        client.wait(id)
        assert found() == texts
