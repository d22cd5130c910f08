"""Tests how inputs are declared and entered, and how the editor reports why a workflow cannot run."""

from __future__ import annotations

import re

import pytest

from tests.browser.conftest import Scene
from tests.browser.editor.test_fields import assert_accessible, choose, field, open_chain

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)


def declare(page: Page, name: str, kind: str) -> None:
    page.get_by_role("button", name="Add input").click()
    page.keyboard.type(name)
    page.keyboard.press("Tab")
    field(page, f"Type of {name}").select_option(kind)


def test_inputs_are_declared_renamed_prompted_for_and_reach_the_run(editor: Page) -> None:
    page = editor
    values = {"text": "{{ inputs.who }} {{ inputs.size }} {{ inputs.day }} {{ inputs.at }}"}
    step = {"id": "say", "type": "set", "data": {"values": values}}
    open_chain(page, step, inputs={"who": {"type": "string"}}, _samples={"inputs": {"who": "Ann"}})
    expect(field(page, "Name of the input")).to_have_value("who")
    with page.expect_response("**/v1/workflows:rename-steps"):
        field(page, "Name of the input").fill("first name")
        page.keyboard.press("Enter")
    declare(page, "day", "date")
    declare(page, "at", "date and time")
    field(page, "at is required").check()
    declare(page, "note", "multiline text")
    declare(page, "photo", "file")
    declare(page, "size", "text")
    field(page, "Label").fill("Size of the shirt")
    field(page, "Choices").fill("S\nS")
    expect(field(page, "Choices")).to_have_accessible_description("S is listed twice.")
    field(page, "Choices").fill("S\nM")
    field(page, "Default").select_option("M")
    page.get_by_text("Concurrency, rate limit and placement").click()
    page.get_by_label("Limit concurrency").check()
    expect(page.locator(".verdict")).to_have_text("No validation errors")
    assert_accessible(page)

    page.get_by_role("button", name="Run with other inputs").click()
    expect(field(page, "first name")).to_have_value("Ann")
    expect(field(page, "Size of the shirt")).to_contain_text("Default (M)")
    field(page, "day").fill("2026-02-28")
    field(page, "Time zone").select_option("Europe/Berlin")
    field(page, "at *").fill("2026-03-29T02:30")
    expect(field(page, "at *")).to_have_accessible_description(re.compile("skip 02:30"))
    field(page, "at *").fill("2026-10-25T02:30")
    field(page, "This time occurs twice on that day").select_option(index=1)
    with page.expect_request("**/v1/executions") as started:
        page.get_by_role("dialog").get_by_role("button", name="Run", exact=True).click()
    assert started.value.post_data_json["workflow"]["policy"] == {"concurrency": {"max": 1}}
    choose(page, "say")
    expect(field(page, "output of say")).to_contain_text("Ann M 2026-02-28 2026-10-25T02:30:00+01:00")


def test_a_blocker_is_shown_at_its_field_and_clears_when_the_cluster_changes(
    editor: Page, studio: Scene
) -> None:
    page, verdict = editor, editor.locator(".verdict")
    with studio.cluster.client() as client:
        client.pause_queue("resting")
        open_chain(
            page, {"id": "one", "type": "number", "data": {"value": 1}, "policy": {"queue": "resting"}}
        )
        expect(verdict).to_contain_text("Cannot run on this cluster right now")
        expect(page.get_by_role("button", name="Save…")).to_be_enabled()
        choose(page, "one")
        expect(field(page, "Queue")).to_have_accessible_description(
            re.compile("is paused.*queues resume resting")
        )
        client.pause_queue("resting", on=False)
    expect(verdict).to_have_text("No validation errors")

    page.route("**/v1/workflows:validate", lambda route: route.abort())
    field(page, "Queue").fill("other")
    expect(verdict).to_contain_text("Not validated yet")
    expect(verdict).not_to_contain_text("No validation errors")
    page.unroute("**/v1/workflows:validate")
    expect(verdict).to_have_text("No validation errors")
