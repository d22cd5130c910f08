"""Tests that the console repeats a write, or deletes a resource that is in use, only after the user has agreed."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from tests.browser.conftest import Scene
from tests.browser.support.editor_actions import press
from tests.browser.support.page_checks import fact
from tests.support.rigs.saga_rig import step, workflow
from tests.support.servers.ledger import Behaviour, Ledger, ledger
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("console-insights")


@pytest.fixture
def bank() -> Iterator[Ledger]:
    with ledger() as counting:
        yield counting


@pytest.fixture
def client(studio: Scene) -> Iterator[SyncClient]:
    with studio.cluster.client() as connected:
        yield connected


def pay(client: SyncClient, bank: Ledger, status: int, **tags: str) -> str:
    """Run a payment that gets the given HTTP status, and return the execution's ID. Later payments succeed."""
    bank.behave = lambda _: Behaviour(status=status)
    payment = step("pay", "http", {"retry": {"max_attempts": 1}}, method="POST", url=bank.url("pay"))
    id = client.wait(client.start(workflow([payment]), tags=tags).id, timeout_s=30).id
    bank.behave = lambda _: Behaviour()
    return id


def keys(bank: Ledger) -> list[str | None]:
    return [attempt.key for attempt in bank.attempts]


def test_a_retry_names_its_in_doubt_write_before_it_resends_it(
    editor: Page, client: SyncClient, bank: Ledger
) -> None:
    id = pay(client, bank, 504)
    editor.goto(f"/#/executions/{id}")
    press(editor, "Retry")
    dialog = editor.get_by_role("dialog")
    expect(dialog).to_contain_text("pay is in doubt")
    assert len(bank.attempts) == 1
    press(dialog, "Retry anyway")
    expect(editor.locator(".top .status")).to_have_text("completed")
    assert keys(bank) == [f"{id}:pay"] * 2


def test_a_fork_names_the_write_that_it_repeats(editor: Page, client: SyncClient, bank: Ledger) -> None:
    editor.goto(f"/#/executions/{pay(client, bank, 200)}")
    press(editor, "Fork…")
    expect(editor.get_by_role("dialog")).to_contain_text("their writes may take effect twice: pay.")
    press(editor, "Fork")
    expect(fact(editor, "Forked from")).to_be_visible()
    expect(editor.locator(".top .status")).to_have_text("completed")
    assert len(set(keys(bank))) == len(bank.attempts) == 2


def test_a_fork_without_a_preview_asks_before_it_repeats_a_write(
    editor: Page, client: SyncClient, bank: Ledger
) -> None:
    editor.route(
        "**/fork",
        lambda route: (
            route.fulfill(status=409, json={"code": "conflict"})
            if route.request.post_data_json.get("dry_run")
            else route.continue_()
        ),
    )
    editor.goto(f"/#/executions/{pay(client, bank, 200)}")
    press(editor, "Fork…")
    press(editor, "Fork")
    consent = editor.get_by_role("dialog", name="Confirm this action")
    expect(consent).to_contain_text("may take effect twice: pay")
    editor.keyboard.press("Enter")  # A repeated key press must not give consent.
    expect(editor.get_by_role("alert").last).to_contain_text("Nothing was changed")
    assert len(bank.attempts) == 1
    press(editor, "Fork")
    press(consent, "Continue anyway")
    expect(fact(editor, "Forked from")).to_be_visible()
    expect(editor.locator(".top .status")).to_have_text("completed")
    assert len(set(keys(bank))) == len(bank.attempts) == 2


def test_a_workflow_in_use_is_deleted_only_by_force(editor: Page, client: SyncClient) -> None:
    client.register_workflow(workflow([step("note", "log", message="due")]), workflow_id="dunning")
    client.schedules.put("dunning-yearly", {"workflow": "dunning", "when": {"cron": "0 3 1 1 *"}})
    editor.goto("/#/workflows/dunning")
    press(editor, "Delete workflow")
    dialog = editor.get_by_role("dialog")
    press(dialog, "Delete workflow")
    expect(dialog.get_by_role("alert")).to_contain_text("schedule dunning-yearly")
    expect(dialog).not_to_contain_text("--force")
    assert client.get_workflow("dunning").version == 1
    dialog.get_by_label("Delete even though it is in use").check()
    press(dialog, "Delete workflow")
    expect(editor.get_by_text("Workflow deleted")).to_be_visible()
