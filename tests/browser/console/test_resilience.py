"""Tests that user input and actions survive concurrent users, other tabs, and lost responses."""

from __future__ import annotations

from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, Scene, login
from tests.browser.support.login_link import log_in

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

ONE: dict[str, Any] = {
    "language": 2,
    "nodes": [{"id": "one", "type": "expression", "data": {"expression": "1"}}],
    "edges": [],
}
EACH: dict[str, Any] = {
    "language": 2,
    "nodes": [
        {"id": "list", "type": "expression", "data": {"expression": "[1]"}},
        {"id": "each", "type": "for_each", "data": {}},
        {"id": "asked", "type": "wait_signal", "data": {"name": "answer"}},
    ],
    "edges": [
        {"source": "list", "target": "each"},
        {"source": "each", "target": "asked", "sourceHandle": "item"},
    ],
}


def test_edits_survive_a_step_rename_navigation_and_a_concurrent_save(page: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        client.register_workflow(ONE, workflow_id="kept")
        page.goto("/#/editor/kept")
        page.locator(".react-flow__node").click()
        page.get_by_label("ID", exact=True).fill("two")
        expression = page.get_by_label("Expression *")
        expression.click()  # commits the new id; the field must stay editable
        page.keyboard.press("End")
        page.keyboard.type(" + 1")
        expect(expression).to_have_text("1 + 1")
        page.get_by_role("link", name="Executions").first.click()
        client.register_workflow(ONE | {"name": "by somebody else"}, workflow_id="kept")
    page.go_back()
    expect(page.get_by_text("Unsaved changes")).to_be_visible()
    page.locator(".react-flow__node", has_text="two").click()
    expression.press("Control+s")
    expect(page.get_by_text("Version 2 is newer than the version that you edited")).to_be_visible()


def test_pages_opened_while_the_node_was_unreachable_recover_when_it_responds(
    stranger: Page, scene: Scene
) -> None:
    log_in(stranger, login(scene.address))
    expect(stranger.get_by_role("heading", name="Executions")).to_be_visible()
    for path in "step-types", "workflows:validate":
        stranger.route(f"**/v1/{path}", lambda route: route.abort())
    stranger.goto("/#/editor")
    expect(stranger.locator(".verdict")).to_contain_text("The node is not responding")
    stranger.unroute_all()
    stranger.get_by_role("button", name="number", exact=True).click()
    expect(stranger.locator(".verdict")).to_have_text("No validation errors")


def test_a_fork_whose_response_was_lost_happens_once(stranger: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        done = client.wait(client.start(workflow=ONE).id, timeout_s=WAIT_MS / 1000)
    made: list[str] = []

    def lose_the_first(route: playwright.Route) -> None:
        if route.request.post_data_json.get("dry_run"):
            route.continue_()
            return
        answer = route.fetch()
        made.append(answer.json()["id"])
        if len(made) == 1:
            route.abort()
        else:
            route.fulfill(response=answer)

    stranger.route("**/fork", lose_the_first)
    log_in(stranger, login(scene.address))
    stranger.goto(f"/#/executions/{done.id}")
    stranger.get_by_role("button", name="Fork…").click()
    fork = stranger.get_by_role("button", name="Fork", exact=True)
    fork.click()
    expect(stranger.get_by_role("alert")).to_contain_text("The request may have succeeded")
    fork.click()
    expect(stranger.get_by_text("Forked from")).to_be_visible()
    assert made[0] == made[1]


def test_a_step_inside_a_loop_is_skipped_in_its_iteration(page: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        waits = client.start(workflow=EACH)
    page.goto(f"/#/executions/{waits.id}?step=asked")
    page.get_by_role("button", name="Skip…").click()
    page.get_by_role("button", name="Skip step").click()
    expect(page.locator("header.top .status")).to_have_text("completed")


def test_the_edited_input_of_a_dead_letter_stays_when_another_user_resolves_it(
    stranger: Page, scene: Scene
) -> None:
    with scene.cluster.client() as client:
        card = {"customer": "Eve", "card": "4242 02/20"}
        failed = client.start(workflow_id="checkout", inputs=card).id
        log_in(stranger, login(scene.address))
        stranger.goto(f"/#/dead-letters?execution={failed}")
        stranger.locator(".letters .extent .row").click()
        stranger.get_by_role("button", name="Edit and redrive…").click()
        field = stranger.get_by_label("Input", exact=True)
        field.fill('{"card": "a new one"}')
        client.terminate(failed)
    expect(stranger.locator(".letters .extent .row")).to_have_count(0)
    expect(field).to_have_value('{"card": "a new one"}')


def test_a_relative_time_filter_advances_with_the_clock(page: Page, scene: Scene) -> None:
    def asks(request: playwright.Request) -> bool:
        return "/v1/executions?" in request.url and "since=" in request.url

    with page.expect_request(asks) as first:
        page.goto("/#/executions?time=15m")
    with (
        page.expect_request(lambda request: asks(request) and request.url != first.value.url),
        scene.cluster.client() as client,
    ):
        client.start(workflow=ONE)
