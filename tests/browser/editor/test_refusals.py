"""Tests how the editor prevents and shows the mistakes that a node refuses."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Page, expect

from tests.browser.support.editor_actions import choose, open_workflow, panel, press, step_on
from tests.support.rigs.saga_rig import step, workflow

pytestmark = pytest.mark.shard("console")

LOGS = [step(id, "log", message=id) for id in ("pay", "audit")]


def save_as(page: Page, id: str) -> None:
    press(page, "Save…")
    page.get_by_label("Workflow ID").fill(id)
    press(page, "Save")


def test_an_edge_from_an_approval_needs_a_port(editor: Page) -> None:
    page, verdict = editor, editor.locator(".verdict")
    open_workflow(page, workflow([step("ask", "approval"), *LOGS], "ask audit"))
    expect(verdict).to_contain_text("names no port")
    expect(page.get_by_role("button", name="Save…")).to_be_disabled()
    page.locator(".react-flow__edge").dispatch_event("click")
    page.get_by_label("Output port of ask").select_option("always")
    expect(step_on(page, "ask").locator(".port")).to_have_text(["approved", "rejected", "timeout", "always"])
    expect(verdict).to_contain_text("No validation errors")

    open_workflow(page, workflow([step("check", "log", message="?"), *LOGS], "check pay"))
    choose(page, "check")
    panel(page).get_by_label("Type", exact=True).select_option("approval")
    expect(page.get_by_role("button", name="Delete edge from approved to pay")).to_be_visible()
    press(page, "Connect always to a step")
    page.get_by_role("dialog", name="Connect to a step").get_by_role("button", name="audit").click()
    expect(page.get_by_role("button", name="Delete edge from always to audit")).to_be_visible()


def test_a_refused_save_is_shown_at_its_field(editor: Page) -> None:
    page = editor
    limited = LOGS[0] | {"policy": {"concurrency": {"key": "'editor-refusal'", "max": 1}}}
    for id in ("holds-key", "wants-key"):
        page.goto("/#/editor?draft=new")
        open_workflow(page, workflow([limited]))
        save_as(page, id)
        if id == "holds-key":
            expect(page.get_by_role("heading", name="Versions")).to_be_visible()
    expect(panel(page).get_by_role("heading", name="pay", exact=True)).to_be_visible()
    expect(panel(page).get_by_text(re.compile(r"another workflow \(holds-key\)"))).to_be_visible()


def test_unknown_keys_can_be_turned_into_notes(editor: Page) -> None:
    edges = [{"source": "pay", "target": "audit", "owner": "cy"}]
    nodes = [LOGS[0] | {"owner": "bob"}, LOGS[1]]
    open_workflow(editor, {"language": 2, "owner": "ann", "nodes": nodes, "edges": edges})
    buttons = editor.get_by_role("button", name="Ignore this key")
    for left in (3, 2, 1):
        expect(buttons).to_have_count(left)
        buttons.first.click()
    expect(editor.locator(".verdict")).to_have_text("No validation errors")
    with editor.expect_request(
        lambda sent: sent.method == "POST" and sent.url.endswith("/v1/workflows")
    ) as request:
        save_as(editor, "with-notes")
    saved = request.value.post_data_json["workflow"]
    assert [each["_owner"] for each in (saved, saved["nodes"][0], saved["edges"][0])] == ["ann", "bob", "cy"]
