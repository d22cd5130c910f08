"""Tests that a test run with a captured webhook request gets the inputs of a live delivery."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.browser.conftest import Scene
from tests.browser.support.editor_actions import choose, last_run, open_workflow, press

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(180)

ECHO: dict[str, Any] = {
    "language": 2,
    "inputs": {"order": {"type": "string"}, "coupon": {"type": "string"}},
    "nodes": [
        {"id": "echo", "type": "set", "data": {"values": {"body": "{{ inputs.request.body }}"}}},
    ],
}


def capture(page: Page, *bodies: dict[str, Any]) -> None:
    """Send the bodies to one test URL, and use the last one as sample data."""
    press(page, "Listen for a test call")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Waiting for a request")
    url = re.search(r"http://\S+", dialog.inner_text())
    assert url
    for body in bodies:
        assert page.request.post(url[0], data=body).ok
        expect(dialog).to_contain_text(f'"order": "{body["order"]}"')
    press(dialog, "Use as sample data")


def inputs_of(page: Page, token: str, execution: str) -> dict[str, Any]:
    response = page.request.get(f"/v1/executions/{execution}?inputs=1", headers=bearer(token))
    return dict(response.json()["inputs"])


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def run(page: Page, token: str) -> dict[str, Any]:
    """Run the draft, and return the inputs of its execution."""
    with page.expect_response(re.compile("/v1/executions$")) as started:
        press(page, "Run")
    expect(last_run(page)).to_have_text("completed")
    return inputs_of(page, token, started.value.json()["id"])


def test_a_test_run_gets_what_a_live_call_gets_after_each_change_of_the_mapping(
    editor: Page, studio: Scene, author: str
) -> None:
    page, body = editor, {"order": "A-1", "coupon": "FREE", "reference": "R-9"}

    def deliver(**settings: Any) -> dict[str, Any]:
        saved = page.request.put(
            "/v1/webhooks/mapped", data={"workflow": "mapped", **settings}, headers=bearer(author)
        )
        assert saved.ok, saved.text()
        accepted = page.request.post(saved.json()["url"], data=body).json()
        return inputs_of(page, author, accepted["execution_id"])

    with studio.cluster.client() as client:
        client.register_workflow(ECHO, workflow_id="mapped")
    page.goto("/#/editor/mapped")
    capture(page, body)
    before_webhook = run(page, author)
    assert before_webhook == deliver()
    assert (before_webhook["order"], before_webhook["coupon"]) == ("A-1", "FREE")

    live = deliver(inputs={"order": "{{ request.body.reference }}"})
    expect(page.locator(".react-flow__node-trigger")).to_have_count(1)
    assert run(page, author) == live
    assert (sorted(live), live["order"]) == (["order", "request"], "R-9")
    choose(page, "echo")
    expect(page.get_by_role("tree").get_by_title("inputs.order", exact=True)).to_contain_text("R-9")
    press(page, "Close step")

    mapping = {"order": "{{ request.body.missing.id }}"}
    page.request.put(
        "/v1/webhooks/mapped", data={"workflow": "mapped", "inputs": mapping}, headers=bearer(author)
    )
    expect(page.locator(".verdict")).to_contain_text("The webhook would reject the captured request")


def test_a_second_capture_replaces_the_first(editor: Page, author: str) -> None:
    page = editor
    open_workflow(page, ECHO | {"_samples": {"inputs": {"pinned": 1}}})
    capture(page, {"order": "A-1", "coupon": "FREE"})
    assert sorted(run(page, author)) == ["coupon", "order", "request"]

    capture(page, {"order": "B-1"}, {"order": "B-2"})
    expect(page.get_by_role("region", name="Last run")).to_have_count(0)
    inputs = run(page, author)
    assert (sorted(inputs), inputs["order"]) == (["order", "request"], "B-2")
    assert inputs["request"]["body"] == {"order": "B-2"}

    press(page, "Run with other inputs")
    press(page.get_by_role("dialog"), "Remove the request")
    expect(page.get_by_text("captured webhook request")).to_have_count(0)
