"""Tests the editor's form for a step's resource reservations."""

from __future__ import annotations

import re

import pytest

from tests.browser.editor.test_fields import assert_accessible, choose, field, open_chain

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = [pytest.mark.shard("console"), pytest.mark.timeout(300)]


def test_resources_are_shown_changed_and_checked(editor: Page) -> None:
    page = editor
    policy = {"resources": {"cpu": "500m", "gpu": 1}}
    open_chain(page, {"id": "one", "type": "number", "data": {"value": 1}, "policy": policy})
    choose(page, "one")
    expect(field(page, "CPU cores")).to_have_value("500m")
    field(page, "Memory").fill("3 gigs")
    expect(field(page, "Memory")).to_have_accessible_description(re.compile("unknown unit 'gigs'"))
    field(page, "CPU cores").fill("0.25")
    field(page, "Value of gpu").fill("2")
    with page.expect_request(
        lambda sent: sent.url.endswith(":validate") and '"128MiB"' in sent.post_data
    ) as checked:
        field(page, "Memory").fill("128MiB")
    [step] = checked.value.post_data_json["workflow"]["nodes"]
    assert step["policy"] == {"resources": {"cpu": 0.25, "memory": "128MiB", "gpu": 2}}
    assert_accessible(page)


def test_a_step_with_resources_can_be_selected_before_the_schema_has_loaded(editor: Page) -> None:
    page = editor
    delayed = []
    page.route("**/v1/schema/workflow.json*", lambda route: delayed.append(route))
    page.reload()
    policy = {"resources": {"cpu": "500m", "gpu": 1}}
    open_chain(page, {"id": "one", "type": "number", "data": {"value": 1}, "policy": policy})
    choose(page, "one")
    expect(field(page, "CPU cores")).to_have_count(0)
    for route in delayed:
        route.continue_()
    expect(field(page, "CPU cores")).to_have_value("500m")
