"""Tests building a saga in the editor."""

from __future__ import annotations

import pytest
from playwright.sync_api import Page, expect

from tests.browser.support.editor_actions import choose, open_workflow, panel, press, step_on
from tests.browser.support.input_devices import Mouse
from tests.browser.support.page_checks import check_page
from tests.support.rigs.saga_rig import step, workflow

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")


def test_compensations_and_a_finally_step_are_added_renamed_and_removed(editor: Page) -> None:
    page, hand = editor, Mouse(editor)
    writes = [step(id, "http", method="POST", url="https://shop.example/") for id in ("reserve", "charge")]
    logs = [step(id, "log", message=id) for id in ("release", "close")]
    open_workflow(page, workflow(writes + logs, "reserve charge"))
    page.get_by_text("Business key, deadline and cleanup").click()
    hand.pick("Finally step", "close")
    hand.write("Deadline", "1h")
    expect(step_on(page, "close")).to_contain_text("finally")
    step_on(page, "reserve").hover()
    step_on(page, "reserve").locator(".of-undo").drag_to(step_on(page, "release"))
    choose(page, "charge")
    press(page, "Add compensation")
    page.keyboard.type("log")
    page.keyboard.press("Enter")
    expect(page.get_by_role("tree", name="Input data")).to_contain_text("result")
    for old, new in (("log", "refund"), ("close", "close_ticket")):
        choose(page, old)
        hand.write("ID", new)
        page.keyboard.press("Enter")
        expect(step_on(page, new)).to_be_visible()
    choose(page, "charge")
    panel(page).get_by_label("Undo even if the write is in doubt").check()
    expect(page.locator(".react-flow__edge.undo")).to_have_count(2)
    choose(page, "reserve")
    press(page, "Delete edge from undo to release")
    expect(page.locator(".verdict")).to_have_text("No validation errors")
    page.evaluate(axe.Axe().axe_script)
    check_page(page)
    press(page, "Save…")
    page.get_by_label("Workflow ID").fill("saga")
    with page.expect_request("**/v1/workflows") as request:
        press(page, "Save")
    saved = request.value.post_data_json["workflow"]
    assert saved["policy"] == {"finally": "close_ticket", "deadline": "1h"}
    assert {node["id"]: node["policy"] for node in saved["nodes"] if "policy" in node} == {
        "charge": {"undo": "refund", "undo_if_in_doubt": True}
    }
