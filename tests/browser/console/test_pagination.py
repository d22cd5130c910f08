"""Tests that lists longer than one API page load to the end and show how many rows are loaded."""

from __future__ import annotations

import re

import pytest

from tests.browser.conftest import Scene

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

MANY = 1100  # workflows; the node returns 500 per page
LAST = f"zz-{MANY - 1:04}"


@pytest.fixture(scope="module")
def many(scene: Scene) -> None:
    """Register `MANY` workflows, which sort after those of other tests and each add an audit record."""
    one = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}]}
    with scene.cluster.client() as client:
        for number in range(MANY):
            client.register_workflow(one, workflow_id=f"zz-{number:04}")


@pytest.mark.usefixtures("many")
@pytest.mark.parametrize("path", ["workflows", "audit"])
def test_a_long_list_goes_on_where_somebody_scrolls(page: Page, path: str) -> None:
    page.goto(f"/#/{path}")
    count = page.locator(".count")
    expect(count).to_contain_text("Scroll to load more")
    rows = page.locator("[data-rows]")
    for _ in range(30):
        rows.evaluate("(rows) => rows.scrollTo(0, rows.scrollHeight)")
        page.wait_for_timeout(200)
        if "more" not in count.inner_text():
            break
    found = re.fullmatch(r"([\d,]+) \w+", count.inner_text())
    assert found is not None, count.inner_text()
    assert int(found[1].replace(",", "")) > MANY


@pytest.mark.usefixtures("many")
def test_the_last_of_many_workflows_is_found_by_its_name(page: Page) -> None:
    page.goto("/#/workflows")
    page.get_by_label("Filter by name").fill(LAST)
    page.get_by_role("link", name=LAST, exact=True).click()
    expect(page.locator("main h1")).to_have_text(LAST)
    page.goto("/#/executions")
    page.keyboard.press("Control+k")
    page.keyboard.type(LAST)
    page.keyboard.press("Enter")
    expect(page.locator("main h1")).to_have_text(LAST)
    page.get_by_role("link", name="Edit").click()
    page.get_by_role("button", name="Save…").click()
    expect(page.get_by_text(f"Saving creates version 2 of {LAST}")).to_be_visible()
    page.get_by_label("Workflow ID").fill(LAST.replace("99", "98"))
    expect(page.get_by_text(f"Saving creates version 2 of {LAST.replace('99', '98')}")).to_be_visible()
