"""Tests runs, test runs, and reruns in the editor, against a server that counts requests."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.browser.conftest import Scene
from tests.browser.editor.test_editing import menu
from tests.browser.support.editor_actions import choose, last_run, open_workflow, press, result_of, step_on
from tests.support.servers.ledger import Ledger, ledger


@pytest.fixture
def bank() -> Iterator[Ledger]:
    with ledger() as counting:
        yield counting


def refund(bank: Ledger, *, receipt: str = "input.receipt") -> dict[str, Any]:
    pay = {"method": "POST", "url": bank.url("pay"), "body": {"amount": "{{ input.amount }}"}}
    return {
        "language": 2,
        "workflow_id": "refund",
        "inputs": {"price": {"type": "number", "required": True}},
        "nodes": [
            {"id": "order", "type": "set", "data": {"values": {"amount": "{{ inputs.price * 2 }}"}}},
            {"id": "pay", "type": "http", "data": pay},
            {"id": "told", "type": "expression", "data": {"expression": f'"receipt " + {receipt}'}},
        ],
        "edges": [{"source": "order", "target": "pay"}, {"source": "pay", "target": "told"}],
    }


def dialog(page: Page) -> Locator:
    return page.get_by_role("dialog")


def run_with_price(page: Page, price: str) -> None:
    page.keyboard.press("Control+Enter")
    dialog(page).get_by_label("price").fill(price)
    press(dialog(page), "Run")


def test_a_test_run_uses_pinned_values_and_writes_only_after_confirmation(editor: Page, bank: Ledger) -> None:
    open_workflow(editor, refund(bank))
    choose(editor, "order")
    press(editor, "Mock output…")
    dialog(editor).get_by_label("Output").fill('{"amount": 77}')
    press(dialog(editor), "Pin output")
    choose(editor, "told")
    press(editor, "Test step")
    expect(dialog(editor).get_by_role("button", name="Enter value of pay")).to_be_visible()
    press(dialog(editor), "Run to here")
    dialog(editor).get_by_label("price").fill("1")
    press(dialog(editor), "Continue")
    expect(dialog(editor)).to_contain_text(f"POST {bank.url('pay')}")
    press(dialog(editor), "Mock output of pay")
    dialog(editor).get_by_label("Output").fill('{"receipt": 5}')
    press(dialog(editor), "Pin output")
    expect(result_of(editor, "told")).to_contain_text("receipt 5")
    assert bank.attempts == []

    choose(editor, "pay")
    press(editor, "Unpin")
    press(editor, "Test step")
    press(dialog(editor), "Cancel")
    press(editor, "Test step")
    expect(dialog(editor)).to_contain_text("Nothing has been sent yet")
    assert bank.attempts == []
    press(dialog(editor), "Allow and run")
    expect(result_of(editor, "pay")).to_contain_text("receipt")
    assert [attempt.body for attempt in bank.attempts] == [{"amount": 77}]

    with editor.expect_download() as saved:
        menu(editor, "Download JSON")
    assert json.loads(saved.value.path().read_text())["_samples"] == {"results": {"order": {"amount": 77}}}


@pytest.mark.smoke
def test_a_rerun_from_a_failed_step_does_not_repeat_the_earlier_payment(editor: Page, bank: Ledger) -> None:
    open_workflow(editor, refund(bank, receipt="input.reciept"))
    run_with_price(editor, "21")
    expect(last_run(editor)).to_have_text("failed")
    assert "#/editor" in editor.url
    expect(step_on(editor, "order")).to_contain_text('{"amount":42}')
    expect(step_on(editor, "told")).to_contain_text("no field 'reciept'")

    choose(editor, "told")
    editor.get_by_label("Expression *").fill('"receipt " + input.receipt')
    press(editor, "Rerun from here")
    expect(last_run(editor)).to_have_text("completed")
    expect(result_of(editor, "told")).to_contain_text("receipt 1")
    assert len(bank.attempts) == 1

    editor.reload()
    expect(step_on(editor, "told")).to_contain_text("receipt 1")
    choose(editor, "order")
    press(editor, "Rerun from here")
    expect(dialog(editor)).to_contain_text("Repeat these writes?")
    assert len(bank.attempts) == 1


def test_an_execution_opens_with_its_workflow_and_is_not_rerun_without_confirmation(
    editor: Page, studio: Scene, bank: Ledger
) -> None:
    with studio.cluster.client() as client:
        ran = client.run(refund(bank), inputs={"price": 4})
        other = client.run(refund(bank), inputs={"price": 500})
    editor.goto(f"/#/executions/{ran.id}")
    editor.get_by_role("link", name="Edit").click()
    expect(step_on(editor, "order")).to_contain_text('{"amount":8}')

    press(editor, "Load execution data…")
    dialog(editor).get_by_role("button", name=other.id[-10:]).click()
    expect(step_on(editor, "order")).to_contain_text('{"amount":1000}')
    press(editor, "Run")
    expect(dialog(editor)).to_contain_text("started outside the editor")
    expect(dialog(editor).get_by_label("price")).to_have_value("500")
    assert len(bank.attempts) == 2


def test_neither_a_shortcut_nor_a_url_pays_an_edited_order_again(
    editor: Page, studio: Scene, bank: Ledger
) -> None:
    with studio.cluster.client() as client:
        ran = client.run(refund(bank), inputs={"price": 4})
        plain = refund(bank) | {"workflow_id": "payout", "_samples": {"inputs": {"price": 1}}}
        client.register_workflow(plain)
    editor.goto(f"/#/editor?execution={ran.id}")
    choose(editor, "told")
    editor.get_by_label("Expression *").fill('"paid " + input.receipt')
    press(editor, "Rerun from here")
    expect(step_on(editor, "told")).to_contain_text("paid 1")
    editor.keyboard.press("Control+Enter")
    expect(dialog(editor)).to_contain_text(f"{ran.id[-10:]}, which was started outside the editor")
    editor.keyboard.press("Escape")

    starts: list[str] = []
    editor.on("request", lambda sent: starts.append(sent.url) if sent.url.endswith("/executions") else None)
    editor.goto("/#/editor/payout?example=nothing")
    expect(editor.get_by_role("heading", level=1)).to_contain_text("payout")
    expect(editor.locator(".verdict")).to_contain_text("No validation errors")
    assert (starts, len(bank.attempts)) == ([], 1)


def test_an_execution_opens_with_the_definition_that_ran_whatever_its_workflow_id(
    editor: Page, studio: Scene, author: str
) -> None:
    def one(step: str) -> dict[str, Any]:
        nodes = [{"id": step, "type": "number", "data": {"value": 7}}]
        return {"language": 2, "workflow_id": "wages", "nodes": nodes, "edges": []}

    with studio.cluster.client() as client:
        client.register_workflow(one("first"))
        deleted = client.run(workflow_id="wages")
        assert editor.request.delete("/v1/workflows/wages", headers={"Authorization": f"Bearer {author}"}).ok
        client.register_workflow(one("second"))
        claiming = client.run(one("inline") | {"_trial": {"workflow": one("other")}}, tags={"trial": "*"})
    for ran, step in (claiming, "inline"), (deleted, "first"):
        editor.goto(f"/#/executions/{ran.id}")
        editor.get_by_role("link", name="Edit").click()
        expect(step_on(editor, step)).to_contain_text("7")
        press(editor, "Save…")
        expect(dialog(editor)).to_contain_text("A workflow with the ID wages already exists")
        expect(dialog(editor).get_by_label("Workflow ID")).to_have_value("")
        editor.keyboard.press("Escape")


def test_a_run_awaiting_approval_can_be_cancelled_and_approving_returns_to_the_editor(
    editor: Page, studio: Scene
) -> None:
    open_workflow(editor, {"language": 2, "nodes": [{"id": "boss", "type": "approval", "data": {}}]})
    with editor.expect_response("**/v1/executions") as first:
        press(editor, "Run")
    expect(step_on(editor, "boss")).to_contain_text("approval")
    press(editor, "Run")
    earlier = editor.get_by_text("An earlier test run is still active")
    expect(earlier).to_be_visible()
    press(editor, "Cancel earlier run")
    press(dialog(editor), "Cancel run")
    expect(earlier).to_have_count(0)
    expect(last_run(editor)).to_have_text("waiting")
    with studio.cluster.client() as client:
        assert client.get(first.value.json()["id"]).status == "cancelled"
    press(editor, "Review…")
    press(editor, "Approve")
    expect(last_run(editor)).to_have_text("completed")


def test_a_pinned_result_goes_with_its_step_when_that_is_cut_pasted_or_duplicated(editor: Page) -> None:
    nodes = [{"id": "price", "type": "number", "data": {"value": 1}}]
    open_workflow(editor, {"language": 2, "nodes": nodes, "_samples": {"results": {"price": 4711}}})
    choose(editor, "price")
    editor.keyboard.press("Control+x")
    expect(editor.get_by_text("1 step cut, with 1 pinned result")).to_be_visible()
    for key, step in ("v", "price"), ("v", "price_2"), ("d", "price_3"):
        editor.keyboard.press(f"Control+{key}")
        expect(step_on(editor, step)).to_contain_text("4711")
