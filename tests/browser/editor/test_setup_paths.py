"""Tests the paths around the editor: missing resources, rows of names and values, and the home page."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.browser.conftest import Scene
from tests.browser.support.editor_actions import choose, last_run, open_workflow, panel, press

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(180)


def workflow_of(type: str, **data: Any) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "only", "type": type, "data": data}]}


def test_tab_leads_from_the_name_of_a_row_to_its_value(editor: Page) -> None:
    page = editor
    open_workflow(
        page,
        workflow_of("http", url="http://127.0.0.1/", method="POST", headers={"A": "b"}, body={"a": {"b": 1}}),
    )
    choose(page, "only")
    press(page, "Add to Headers")
    page.keyboard.type("Authorization")
    page.keyboard.press("Tab")
    page.keyboard.type("Bearer abc")
    expect(page.get_by_label("Value of Authorization", exact=True)).to_have_text("Bearer abc")
    page.get_by_label("Name 1 in Body").press("Tab")
    expect(page.get_by_label("Name 1 in a")).to_be_focused()
    press(page, "Close step")

    cases = [
        {"when": "true", "output_path": "one"},
        {"when": "false", "output_path": "two"},
        {"is_default": True},
    ]
    open_workflow(page, workflow_of("switch", cases=cases))
    choose(page, "only")
    page.get_by_label("Condition of case 2").press("Tab")
    expect(page.get_by_label("Port of case 2")).to_be_focused()


@pytest.mark.parametrize(
    ("workflow", "link", "field", "value"),
    [
        (
            workflow_of("http", url="http://127.0.0.1/", headers={"A": "{{ secrets.ABSENT }}"}),
            "Create secret",
            "Name",
            "ABSENT",
        ),
        (workflow_of("http", url="/orders", client="absent"), "Create connection", "Name", "absent"),
        (workflow_of("postgres.query"), "Open integrations", "Search integrations", "postgres"),
    ],
    ids=["secret", "connection", "integration"],
)
def test_a_missing_resource_links_to_the_page_that_adds_it(
    editor: Page, workflow: dict[str, Any], link: str, field: str, value: str
) -> None:
    page = editor
    open_workflow(page, workflow)
    expect(page.locator(".verdict").get_by_role("link", name=link)).to_be_visible()
    choose(page, "only")
    expect(page.locator(".editor")).not_to_contain_text("thaiyyal-node")
    panel(page).get_by_role("link", name=link).click()
    expect(page.get_by_label(re.compile(f"^{field}"))).to_have_value(value)


def test_home_lists_no_test_runs_and_leads_to_a_new_workflow(editor: Page, studio: Scene) -> None:
    page, failing = editor, workflow_of("fail", message="A test run has failed")
    with studio.cluster.client() as client:
        client.register_workflow(workflow_of("fail", message="Out of stock"), workflow_id="real")
        client.wait(client.start(workflow_id="real").id)
        for _ in range(101):  # More than one page.
            last = client.start(failing, tags={"from": "editor"})
        client.wait(last.id)
    open_workflow(page, failing)
    press(page, "Run")
    expect(last_run(page)).to_have_text("failed")
    page.goto("/#/home")
    card = page.get_by_role("region", name="Recent failures")
    expect(card).to_contain_text("Out of stock")
    expect(card).not_to_contain_text("A test run has failed")
    page.get_by_role("link", name="New workflow").click()
    expect(page.get_by_text("No steps yet")).to_be_visible()
