"""Tests the triggers on the graph of a workflow's page and in its editor, and capturing a request as sample data."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.editor.test_canvas import downloaded, faults_by_axe
from tests.browser.support.editor_actions import choose, open_workflow, press, result_of
from tests.browser.support.login_link import log_in

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
Locator = playwright.Locator
expect = playwright.expect
pytestmark = pytest.mark.timeout(180)

WORKFLOW: dict[str, Any] = {
    "language": 2,
    "nodes": [
        {"id": "greet", "type": "set", "data": {"values": {"text": "Dear "}}, "position": {"x": 0, "y": 0}},
        {"id": "count", "type": "number", "data": {"value": 1}, "position": {"x": 0, "y": 100}},
        {"id": "after", "type": "number", "data": {"value": 2}, "position": {"x": 260, "y": 0}},
    ],
    "edges": [{"source": "greet", "target": "after"}],
}


def triggers(page: Page) -> Locator:
    return page.locator(".react-flow__node-trigger")


def register(page: Page, studio: Scene, token: str, name: str) -> None:
    """Register the workflow with a schedule that is named after it."""
    with studio.cluster.client() as client:
        client.register_workflow(WORKFLOW, workflow_id=name)
    body = {"workflow": name, "when": {"cron": "0 3 1 1 *"}}
    response = page.request.put(
        f"/v1/schedules/{name}-yearly", data=body, headers={"Authorization": f"Bearer {token}"}
    )
    assert response.ok, response.text()


@pytest.mark.parametrize("route", ["workflows", "editor"])
def test_triggers_are_shown_added_and_edited_on_the_graph(
    editor: Page, studio: Scene, author: str, route: str
) -> None:
    page, name = editor, f"started-{route}"
    register(page, studio, author, name)
    page.goto(f"/#/{route}/{name}")
    expect(triggers(page)).to_contain_text([f"{name}-yearly"])
    expect(page.get_by_label(re.compile(f"^Trigger {name}-yearly starts"))).to_have_count(2)
    expect(page.get_by_label(f"Trigger {name}-yearly starts after")).to_have_count(0)

    press(page, "Add trigger")
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name=re.compile("^Webhook")).click()
    dialog.get_by_label(re.compile("^Name")).fill(f"{name}-paid")
    press(dialog, "Create")
    expect(dialog).to_contain_text("/v1/hooks/")
    press(dialog, "Done")
    expect(triggers(page)).to_have_count(2)
    for box in triggers(page).all():
        expect(box).to_be_in_viewport(ratio=0.99)
    assert not faults_by_axe(page)

    triggers(page).get_by_role("button", name=f"{name}-paid").click()
    dialog.get_by_label("Description").fill("From the shop")
    with page.expect_response(re.compile(f"/v1/webhooks/{name}-paid\\?")) as saved:
        press(dialog, "Save")
    assert saved.value.json()["definition"]["description"] == "From the shop"
    expect(dialog).to_have_count(0)
    triggers(page).get_by_role("button", name=f"{name}-yearly").press("Enter")
    expect(page.get_by_role("dialog", name=f"Schedule {name}-yearly")).to_be_visible()
    expect(page).to_have_url(re.compile(f"#/{route}/{name}$"))


def test_triggers_are_not_part_of_the_definition_or_the_selection(
    editor: Page, studio: Scene, author: str
) -> None:
    page = editor
    register(page, studio, author, "apart")
    page.goto("/#/editor/apart")
    triggers(page).get_by_role("button").click()
    press(page.get_by_role("dialog"), "Cancel")
    expect(page.locator(".react-flow__node.selected")).to_have_count(0)
    expect(page.get_by_text("Unsaved changes")).to_have_count(0)
    assert json.loads(downloaded(page)) == WORKFLOW

    page.keyboard.press("Control+a")
    expect(page.get_by_role("heading", name="3 steps", exact=True)).to_be_visible()
    page.keyboard.press("Control+d")
    expect(page.locator(".react-flow__node-step")).to_have_count(6)
    expect(triggers(page)).to_have_count(1)
    press(page, "Undo")
    expect(page.locator(".react-flow__node-step")).to_have_count(3)
    expect(triggers(page)).to_have_count(1)
    assert json.loads(downloaded(page)) == WORKFLOW


def test_a_viewer_sees_triggers_but_cannot_change_them(
    editor: Page, browser: playwright.Browser, studio: Scene, author: str
) -> None:
    register(editor, studio, author, "viewed")
    with studio.cluster.client() as client:
        token = client.access.create_token("trigger-viewer", role="viewer").text
    with browser.new_context(base_url=studio.address) as context:
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        log_in(page, f"/#/login?token={token}", "workflows/viewed")
        expect(triggers(page)).to_have_count(1)
        expect(page.get_by_role("button", name="Add trigger")).to_have_count(0)
        triggers(page).get_by_role("button").click()
        expect(page.get_by_role("dialog", name="Schedule viewed-yearly")).to_be_visible()
        expect(page.get_by_role("button", name="Save", exact=True)).to_have_count(0)


def test_an_unsaved_workflow_captures_a_request_whose_fields_are_dragged_into_a_step(
    editor: Page, studio: Scene
) -> None:
    page, dialog = editor, editor.get_by_role("dialog")
    press(page, "Add trigger")
    expect(dialog.get_by_role("button", name="Save workflow…")).to_be_disabled()
    press(dialog, "Close")
    open_workflow(page, WORKFLOW)
    press(page, "Add trigger")
    press(dialog, "Listen for a test call")
    expect(dialog).to_contain_text("Waiting for a request")
    url = re.search(r"http://\S+", dialog.inner_text())
    assert url
    assert url[0].startswith(studio.address)
    assert page.request.post(url[0], data={"customer": "Ann"}).ok
    press(dialog, "Use as sample data")

    choose(page, "greet")
    tree = page.get_by_role("tree")
    text = page.get_by_label("Value of text", exact=True)
    tree.get_by_title("inputs.request.body.customer", exact=True).drag_to(text)
    expect(text).to_have_text("Dear {{ inputs.request.body.customer }}")
    expect(page.locator(".verdict[aria-busy=false]")).to_contain_text("No validation errors")
    press(page, "Run")
    expect(result_of(page, "greet")).to_contain_text("Dear Ann")

    press(page, "Add trigger")
    press(dialog, "Save workflow…")
    dialog.get_by_label("Workflow ID").fill("listened")
    expect(dialog.get_by_label("Include pinned sample data")).not_to_be_checked()
    dialog.get_by_label("Include pinned sample data").check()
    press(dialog, "Save")
    expect(page).to_have_url(re.compile("/workflows/listened"))
    with studio.cluster.client() as client:
        samples = client.get_workflow("listened").payload["_samples"]
    assert samples["webhook"]["request"]["body"] == {"customer": "Ann"}
