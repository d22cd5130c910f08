"""Tests the execution page of sagas, races, restarts and business keys."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import Page, expect

from tests.browser.conftest import Scene
from tests.browser.support.editor_actions import press, step_on
from tests.browser.support.page_checks import check_page, fact
from tests.browser.support.saga_scene import book_trip
from tests.support.rigs.saga_rig import step, workflow
from tests.support.servers.ledger import Behaviour, Ledger, ledger
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("console-insights")

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")


@pytest.fixture
def sink() -> Iterator[Ledger]:
    with ledger() as counting:
        yield counting


@pytest.fixture
def client(studio: Scene) -> Iterator[SyncClient]:
    with studio.cluster.client() as connected:
        yield connected


def test_a_resolved_write_is_compensated_and_the_workflow_is_started_again(
    editor: Page, client: SyncClient, sink: Ledger
) -> None:
    page, cleanup = editor, editor.get_by_role("status", name="Cleanup")
    id = book_trip(client, sink, charge=504)
    page.goto(f"/#/executions/{id}")
    expect(cleanup).to_contain_text("charge is in doubt")
    press(page, "Resolve…")
    page.get_by_label("Outcome of the write").select_option(label="It took effect")
    page.get_by_role("textbox", name="Result").fill('{"payment": 7}')
    press(page, "Resolve")
    expect(cleanup).to_contain_text("3 steps compensated. A compensated execution cannot be retried.")
    expect(page.get_by_role("button", name="Retry")).to_have_count(0)
    expect(page.locator(".react-flow__edge.undo.taken")).to_have_count(3)
    expect(step_on(page, "book_hotel")).to_contain_text("compensated")
    expect(page.get_by_role("list", name="Step timeline")).to_contain_text("refund compensation")
    step_on(page, "refund").click()
    expect(page.get_by_role("complementary")).to_contain_text("This compensation undoes charge.")
    expect(page.get_by_role("complementary")).to_contain_text("result")
    page.evaluate(axe.Axe().axe_script)
    check_page(page)
    sink.behave = lambda _: Behaviour()
    press(page, "Start again…")
    press(page, "Start")
    expect(page.locator(".top .status")).to_have_text("completed", ignore_case=True)
    page.get_by_role("tab", name="Input and result").click()
    expect(page.get_by_role("tabpanel")).to_contain_text("Ann")


def test_a_failed_compensation_leads_to_its_dead_letter_and_terminate_names_what_it_skips(
    editor: Page, client: SyncClient, sink: Ledger
) -> None:
    page, cleanup = editor, editor.get_by_role("status", name="Cleanup")
    id = book_trip(client, sink, charge=402, cancel_hotel=400)
    page.goto(f"/#/executions/{id}")
    expect(cleanup).to_contain_text("Compensation failed. book_hotel has not been undone")
    cleanup.get_by_role("link", name="View dead letter").click()
    press(page, "Purge…")
    expect(page.get_by_role("dialog")).to_contain_text("The compensation of book_hotel is given up")
    page.goto(f"/#/executions/{id}?tab=history")
    press(page, "Stop…")
    skipped = "2 compensations (for book_hotel, book_flight) and the finally steps"
    expect(page.get_by_role("dialog")).to_contain_text(f"Terminate skips {skipped}")
    press(page, "Terminate")
    expect(cleanup).to_contain_text(f"Terminate skipped {skipped}")


def test_a_race_shows_its_winner_and_a_restart_links_both_executions(
    editor: Page, client: SyncClient
) -> None:
    steps = [step(name, "wait_signal", name=name) for name in ("paid", "withdrawn")]
    steps += [step("first", "race"), step("again", "restart")]
    client.register_workflow(workflow(steps, "paid first again", "withdrawn first"), workflow_id="billing")
    id = client.start(workflow_id="billing").id
    client.signal(id, "paid")
    editor.goto(f"/#/executions/{id}")
    expect(step_on(editor, "first")).to_contain_text("won by paid")
    fact(editor, "Restarted as").get_by_role("link").click()
    fact(editor, "Restarted from").get_by_role("link").click()
    expect(fact(editor, "Execution")).to_contain_text(id)


def test_a_delayed_execution_is_started_and_found_by_its_business_key(
    editor: Page, client: SyncClient
) -> None:
    page = editor
    client.register_workflow(workflow([step("remind", "log", message="due")]), workflow_id="invoice")
    client.start(workflow_id="invoice", business_key="other")
    page.goto("/#/workflows/invoice")
    page.get_by_role("button", name="Start").click()
    page.get_by_text("Business key and start time").click()
    page.get_by_label("Business key", exact=True).fill("2027/17")
    page.get_by_label("If the key is in use").select_option("reject")
    page.get_by_label("Start time").fill(f"{datetime.now(UTC) + timedelta(days=2):%Y-%m-%dT%H:%M}")
    press(page.get_by_role("dialog"), "Start")
    expect(fact(page, "Starts")).to_be_visible()
    page.goto("/#/executions?text=invoice/2027/17")
    rows = page.get_by_role("row").filter(has_text="invoice")
    expect(rows).to_contain_text(["2027/17"])
    expect(rows).to_have_count(1)
    page.keyboard.press("Control+k")
    page.get_by_role("combobox", name="Go to").fill("invoice/2027/17")
    page.get_by_role("option", name="invoice / 2027/17").click()
    expect(fact(page, "Business key")).to_have_text("2027/17")
