"""Common user actions and locators in the editor."""

from __future__ import annotations

import json
from typing import Any

from playwright.sync_api import Locator, Page, expect


def press(within: Page | Locator, name: str) -> None:
    within.get_by_role("button", name=name, exact=True).click()


def open_workflow(page: Page, workflow: dict[str, Any]) -> None:
    file = {"name": "drawn.json", "mimeType": "application/json", "buffer": json.dumps(workflow).encode()}
    page.get_by_label("A workflow as JSON or YAML").set_input_files(file)
    expect(step_on(page, workflow["nodes"][0]["id"])).to_be_visible()


def step_on(page: Page, id: str) -> Locator:
    """Locate a step on the canvas."""
    return page.locator(f'.react-flow__node[data-id="{id}"]')


def panel(page: Page) -> Locator:
    return page.get_by_role("complementary", name="Properties")


def choose(page: Page, id: str) -> None:
    step_on(page, id).click()
    expect(panel(page).get_by_role("heading", name=id, exact=True)).to_be_visible()


def result_of(page: Page, id: str) -> Locator:
    """Locate the output in the view of the open step."""
    return page.get_by_role("region", name=f"output of {id}", exact=True)


def last_run(page: Page) -> Locator:
    """Locate the status of the last run."""
    return page.get_by_role("region", name="Last run").locator(".status").first
