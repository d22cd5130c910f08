"""Tests the queues and circuit breakers on the Queues page."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.browser.conftest import Scene, login
from tests.browser.support.editor_actions import press
from tests.browser.support.login_link import log_in
from tests.support.rigs.saga_rig import step, workflow
from tests.support.servers.ledger import Behaviour, ledger


def test_the_idle_default_queue_is_paused_and_resumed(editor: Page, studio: Scene) -> None:
    log_in(editor, login(studio.address), "queues")
    queue = editor.get_by_role("article").filter(
        has=editor.get_by_role("heading", name="default", exact=True)
    )
    with studio.cluster.client() as client:
        for button, toast, is_paused in (("Pause", "Queue paused", True), ("Resume", "Queue resumed", False)):
            press(queue, button)
            expect(editor.locator(".messages")).to_contain_text(toast)
            assert [each["paused"] for each in client.queues() if each["name"] == "default"] == [is_paused]


def test_an_open_breaker_shows_the_calls_that_opened_it(editor: Page, studio: Scene) -> None:
    with ledger() as service, studio.cluster.client() as client:
        service.behave = lambda _: Behaviour(status=503)
        call = workflow([step("call", "http", {"retry": {"max_attempts": 1}}, url=service.url("down"))])
        for _ in range(20):
            client.start(call)
        editor.goto("/#/queues")
        row = editor.get_by_role("row").filter(has_text=service.url("down").split("/")[2])
        expect(row).to_contain_text("20 of 20 calls failed")
        expect(row.locator(".figure").nth(0)).to_have_text("20")
        expect(row.locator(".figure").nth(1)).to_have_text("20")
        press(row, "Force closed…")
        press(editor.get_by_role("dialog"), "Force closed")
        press(row, "Remove override")
        expect(row).to_have_count(0)
