"""Tests that drafts survive reloads, crashes, new logins, other tabs, and concurrent saves."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.support.editor_actions import open_workflow
from tests.browser.support.login_link import log_in

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(180)

Machine = Callable[[str, str], Page]


@pytest.fixture
def machine(browser: playwright.Browser, studio: Scene) -> Iterator[Machine]:
    """A function that opens a URL in a separate browser context, logged in with a token."""
    with contextlib.ExitStack() as closing:

        def opened(token: str, address: str) -> Page:
            context = browser.new_context(base_url=studio.address, viewport={"width": 1400, "height": 900})
            closing.callback(context.close)
            context.set_default_timeout(WAIT_MS)
            return logged_in(context.new_page(), token, address)

        yield opened


def token_for(studio: Scene, name: str) -> Any:
    with studio.cluster.client() as client:
        return client.access.create_token(name, role="author")


def logged_in(page: Page, token: str, address: str) -> Page:
    log_in(page, f"/#/login?token={token}")
    page.get_by_role("heading", name="Executions").wait_for()
    page.goto(address)
    return page


def add(page: Page, step_type: str) -> None:
    page.get_by_label("Types of steps").get_by_role("button", name=step_type, exact=True).click()
    expect(page.locator(".panel :focus")).to_have_count(1)


def steps(page: Page) -> Any:
    return page.locator(".react-flow__node")


def value(page: Page) -> Any:
    return page.locator(".panel").get_by_label(re.compile("^value", re.IGNORECASE)).first


def is_accessible(page: Page, part: str) -> None:
    assert [each["id"] for each in axe.Axe().run(page, context=part).response["violations"]] == []


@pytest.mark.smoke
def test_a_draft_survives_a_reload_the_back_button_the_sidebar_and_a_crash(editor: Page, author: str) -> None:
    editor.route("**/v1/drafts/*", lambda route: route.abort())  # only the browser stores the draft
    add(editor, "log")
    add(editor, "number")
    value(editor).fill("4")
    editor.keyboard.press("2")
    editor.reload()
    steps(editor).last.click()
    expect(value(editor)).to_have_text("42")
    expect(editor.get_by_text("The draft is not synced to the cluster")).to_be_visible()

    add(editor, "delay")
    editor.go_back()
    expect(editor.get_by_role("heading", name="Executions")).to_be_visible()
    editor.go_forward()
    expect(steps(editor)).to_have_count(3)

    editor.get_by_role("button", name="Undo").click()
    editor.get_by_role("link", name="Workflows").first.click()
    expect(editor.get_by_role("list", name="Your drafts")).to_contain_text("2 steps")
    is_accessible(editor, ".own-drafts")
    editor.get_by_role("list", name="Your drafts").get_by_role("link").click()
    editor.get_by_role("button", name="Redo").click()
    add(editor, "log")
    while "log_2" not in editor.evaluate("JSON.stringify(localStorage)"):
        editor.evaluate("new Promise(requestAnimationFrame)")
    with editor.expect_event("crash"), contextlib.suppress(playwright.Error):
        editor.goto("chrome://crash")
    again = logged_in(editor.context.new_page(), author, "/#/editor")
    expect(steps(again)).to_have_count(4)
    expect(again.get_by_role("button", name="Draft synced")).to_be_visible()
    again.get_by_role("button", name="Undo").click()
    expect(steps(again)).to_have_count(3)


def test_a_draft_follows_its_user_across_logins_and_machines_until_it_is_discarded(
    studio: Scene, machine: Machine
) -> None:
    first = token_for(studio, "dora")
    page = machine(first.text, "/#/editor")
    add(page, "number")
    with studio.cluster.client() as client:
        client.access.revoke_token(first.id)
    page.get_by_label("API token").fill(token_for(studio, "emil").text)
    page.get_by_role("button", name="Log in", exact=True).click()
    expect(page.get_by_role("button", name="Save…")).to_be_disabled()
    expect(steps(page)).to_have_count(0)

    second = token_for(studio, "dora").text
    logged_in(page, second, "/#/editor")
    expect(steps(page)).to_have_count(1)
    add(page, "log")
    page.get_by_role("button", name="Draft synced").click()
    page.get_by_role("link", name="Start another draft").click()
    expect(steps(page)).to_have_count(0)

    other = machine(second, "/#/workflows")
    expect(other.get_by_role("list", name="Your drafts")).to_contain_text("2 steps")
    other.get_by_role("list", name="Your drafts").get_by_role("link").click()
    other.get_by_role("button", name="Undo").click()
    expect(steps(other)).to_have_count(1)
    other.get_by_role("button", name="Discard", exact=True).click()
    other.get_by_role("button", name="Discard draft", exact=True).click()
    expect(steps(other)).to_have_count(0)
    expect(page.get_by_role("button", name="1 draft")).to_have_count(0)


def test_full_browser_storage_is_reported_and_the_cluster_stores_the_draft(editor: Page) -> None:
    editor.evaluate(
        """() => { for (let size = 1 << 23; size >= 1; size /= 2)
          try { localStorage.setItem(size, "x".repeat(size)) } catch {} }"""
    )
    add(editor, "number")
    expect(editor.get_by_text("This browser cannot store the draft")).to_be_visible()
    expect(editor.get_by_role("button", name="Draft synced")).to_be_visible()
    editor.reload()
    expect(steps(editor)).to_have_count(1)


def test_two_people_save_one_workflow_at_once_and_neither_loses_a_step(
    studio: Scene, machine: Machine
) -> None:
    workflow = {
        "language": 2,
        "nodes": [{"id": "amount", "type": "number", "data": {"value": 1}}],
        "edges": [],
        "_samples": {"results": {"amount": 4711}},
    }
    with studio.cluster.client() as client:
        client.register_workflow(workflow, workflow_id="together")
    ann, bob = (machine(token_for(studio, name).text, "/#/editor/together") for name in ("ann", "bob"))
    for page, amount in ((ann, "2"), (bob, "3")):
        steps(page).first.click()
        value(page).fill(amount)
        add(page, "number")
        value(page).fill(amount * 2)
    expect(ann.get_by_role("button", name="Draft synced")).to_be_visible()
    bob.get_by_role("button", name="ann has a draft").click()
    expect(bob.get_by_role("region", name="Changes by ann")).to_contain_text("1 step added")
    is_accessible(bob, "dialog")
    bob.keyboard.press("Escape")
    expect(steps(bob)).to_have_count(2)

    for page in (ann, bob):
        page.get_by_role("button", name="Save…").click()
    late: list[Any] = []
    bob.route("**/v1/workflows", lambda route: late.append(route), times=1)
    with bob.expect_request("**/v1/workflows"):
        bob.get_by_role("button", name="Save", exact=True).click()
    ann.get_by_role("button", name="Save", exact=True).click()
    expect(ann.get_by_role("heading", name="Versions")).to_be_visible()
    with bob.expect_response("**/v1/workflows") as refused:
        late[0].continue_()
    assert refused.value.status == 409
    expect(bob.get_by_text("Yours will be renamed to number_2")).to_be_visible()
    expect(bob.get_by_role("button", name="Merge and save")).to_be_disabled()
    is_accessible(bob, "dialog")
    bob.get_by_role("radio", name="Version 2: 2").check()
    bob.get_by_label("Include pinned sample data").uncheck()
    bob.get_by_role("button", name="Merge and save").click()
    expect(bob.get_by_role("heading", name="Versions")).to_be_visible()

    with studio.cluster.client() as client:
        saved = client.get_workflow("together")
    values = {node["id"]: node["data"]["value"] for node in saved.payload["nodes"]}
    assert (saved.version, values) == (3, {"amount": 2, "number": 22, "number_2": 33})
    assert [edge["target"] for edge in saved.payload["edges"]] == ["number", "number_2"]
    assert "_samples" not in saved.payload
    for page in (ann, bob):
        page.go_back()
        expect(steps(page)).to_have_count(3)
        expect(page.get_by_text("Unsaved changes")).to_have_count(0)


def numbers(**values: int) -> dict[str, Any]:
    nodes = [
        {"id": id, "type": "number", "data": {"value": value}, "position": {"x": 0, "y": 100 * place}}
        for place, (id, value) in enumerate(values.items())
    ]
    return {"language": 2, "nodes": nodes, "edges": []}


def saved_both(page: Page, studio: Scene, id: str) -> Any:
    page.get_by_role("button", name="Merge and save").click()
    expect(page.get_by_role("heading", name="Versions")).to_be_visible()
    with studio.cluster.client() as client:
        return client.get_workflow(id).payload


def test_pins_that_a_colleague_has_removed_do_not_come_back(editor: Page, studio: Scene) -> None:
    with studio.cluster.client() as client:
        client.register_workflow(numbers(a=1) | {"_samples": {"results": {"a": 47}}}, workflow_id="unpinned")
        editor.goto("/#/editor/unpinned")
        steps(editor).first.click()
        value(editor).fill("2")
        client.register_workflow(numbers(a=1), workflow_id="unpinned")
    editor.get_by_role("button", name="Save…").click()
    assert saved_both(editor, studio, "unpinned") == numbers(a=2)


def test_parts_that_a_colleague_removed_from_an_earlier_save_do_not_come_back(
    editor: Page, studio: Scene
) -> None:
    with studio.cluster.client() as client:
        client.register_workflow(numbers(a=1), workflow_id="twice")
        editor.goto("/#/editor/twice")
        agreed = numbers(a=1, b=2) | {"_samples": {"results": {"a": 47}}}
        expect(steps(editor)).to_have_count(1)
        open_workflow(editor, agreed)
        expect(steps(editor)).to_have_count(2)
        steps(editor).first.click()
        value(editor).fill("3")
        for version in agreed, numbers(a=1, c=4):
            client.register_workflow(version, workflow_id="twice")
    editor.get_by_role("button", name="Save…").click()
    assert saved_both(editor, studio, "twice") == numbers(a=3, c=4)


def test_a_workflow_that_was_deleted_and_made_again_is_merged_also_from_another_machine(
    studio: Scene, machine: Machine
) -> None:
    token = token_for(studio, "fay").text
    with studio.cluster.client() as client:
        client.register_workflow(numbers(old=1), workflow_id="remade")
        page = machine(token, "/#/editor/remade")
        add(page, "number")
        expect(page.get_by_role("button", name="Draft synced")).to_be_visible()
        assert page.request.delete("/v1/workflows/remade", headers={"Authorization": f"Bearer {token}"}).ok
        client.register_workflow(numbers(new=2), workflow_id="remade")
    page = machine(token, "/#/editor/remade")
    page.get_by_role("button", name="Save…").click()
    expect(page.get_by_role("dialog")).to_contain_text("remade was deleted and recreated")
    assert [node["id"] for node in saved_both(page, studio, "remade")["nodes"]] == ["new", "old", "number"]
