"""Tests that a new user can build and run typical workflows with only a browser, starting from an empty cluster."""

from __future__ import annotations

import contextlib
import hmac
import json
import re
import sqlite3
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.browser.support.editor_actions import last_run, panel, press
from tests.browser.support.empty_cluster import empty_console
from tests.browser.support.input_devices import Mouse
from tests.browser.support.page_checks import rows
from tests.packages.wheel_folders import offline_index
from tests.support.servers.ledger import Behaviour, ledger

pytestmark = [pytest.mark.shard("console-building"), pytest.mark.timeout(300)]


@pytest.fixture
def page(browser: Browser, tmp_path: Path) -> Iterator[Page]:
    """The home page of an empty cluster that has no package index, and whose steps may call local servers."""
    with offline_index(), empty_console(browser, tmp_path, "--allow-http", "--allow-localhost") as page:
        yield page


def deliver(url: str, event: dict[str, Any], *, secret: str = "") -> tuple[int, Any]:
    """Send an event as the provider, with GitHub's signature if there is a secret. Return the status and the body."""
    body, headers = json.dumps(event).encode(), {"Content-Type": "application/json"}
    if secret:
        headers["X-Hub-Signature-256"] = "sha256=" + hmac.new(secret.encode(), body, "sha256").hexdigest()
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=30)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, json.load(response)


def text_of(page: Page, title: str) -> str:
    """Return the text of a block that the user would copy."""
    return page.get_by_role("group", name=title, exact=True).inner_text()


def drag_into_body(hand: Mouse, name: str, path: str) -> None:
    """Make the open step's body an object, and drag the input value at `path` into its field `name`."""
    hand.pick("Value type", "object")
    hand.write("Name 1 in Body", name)
    value = hand.field(f"Value of {name}")
    panel(hand.page).get_by_role("tree").get_by_title(path, exact=True).drag_to(value)
    expect(value).to_have_text(f"{{{{ {path} }}}}")


def test_a_signed_webhook_responds_and_then_waits_for_an_approval(page: Page) -> None:
    hand, menu = Mouse(page), page.get_by_role("navigation")
    hand.press("New workflow", "link")
    press(page, "Listen for a test call")
    deliver(text_of(page, "Test URL"), {"order": "sample"})
    press(page, "Use as sample data")

    hand.add("respond", "respond", "reply")
    hand.write("Status", "201")
    drag_into_body(hand, "received", "inputs.request.body.order")
    hand.add("approval", "approval", "review")
    hand.write("Title", "Ship order {{ inputs.request.body.order }}?")
    press(page, "Close step")

    press(page, "Add trigger")
    press(page, "Save workflow…")
    hand.write("Workflow ID", "orders")
    press(page, "Save")
    page.get_by_role("dialog", name="Add trigger").get_by_role("button", name=re.compile("^Webhook")).click()
    page.get_by_label("Signature").select_option("github")
    press(page, "Generate a value")
    secret = text_of(page, "Generated secret")
    press(page, "Create")
    url = text_of(page, "Webhook URL")
    press(page, "Done")
    expect(page.locator(".react-flow__node-trigger")).to_contain_text(["orders-webhook"])

    assert deliver(url, {"order": "A-6"})[0] == 401
    assert deliver(url, {"order": "A-7"}, secret=secret) == (201, {"received": "A-7"})

    menu.get_by_role("link", name="Home").click()
    page.set_viewport_size({"width": 390, "height": 780})
    pending = page.get_by_role("region", name="Pending approvals").get_by_role("listitem")
    expect(pending).to_contain_text(["Ship order A-7?"])
    expect(pending).to_be_in_viewport(ratio=1)
    pending.click()
    expect(page.get_by_role("button", name="Approve", exact=True)).to_be_in_viewport(ratio=1)
    press(page, "Approve")
    expect(page.get_by_role("button", name="Approve", exact=True)).to_have_count(0)

    press(page, "Menu")
    menu.get_by_role("link", name="Triggers").click()
    page.get_by_role("link", name="orders-webhook").click()
    deliveries = rows(page, "Recent deliveries")
    expect(deliveries).to_contain_text([re.compile("201.*completed"), re.compile("401.*signature")])
    expect(deliveries).to_have_count(2)


def test_each_row_of_a_query_takes_effect_once_despite_retries(
    page: Page, tmp_path_factory: pytest.TempPathFactory
) -> None:
    path = tmp_path_factory.mktemp("shop") / "shop.db"
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript("create table orders (id); insert into orders values (11), (12), (13)")
    hand = Mouse(page)
    hand.press("New workflow", "link")
    page.get_by_label("Find a type of step").fill("sqlite")
    press(page, "Install SQLite")
    expect(page.get_by_role("list", name="Integrations to install")).to_have_count(0)
    page.get_by_label("Find a type of step").clear()
    hand.add("sqlite query", "sqlite.query", "orders")

    press(page, "New connection")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name", exact=True).fill("shop")
    dialog.get_by_label("Path *").fill(str(path))
    press(dialog, "Test connection")
    dialog.get_by_role("button", name=re.compile("^Save and allow")).click()
    expect(dialog.get_by_role("status", name="Test result")).to_contain_text("Connected")
    press(dialog, "Save")
    expect(dialog).to_have_count(0)
    hand.write("SQL *", "select id from orders")

    hand.add("loop", "for_each", "each")
    expect(hand.field("Items")).to_have_text("{{ input.rows }}")
    hand.add("http", "http", "ship")
    press(page, "Run earlier steps")
    with ledger() as sink:
        sink.behave = lambda attempt: Behaviour(status=200 if attempt.key in sink.by_key("ship") else 503)
        hand.write("URL *", sink.url("ship"))
        hand.pick("Method", "POST")
        drag_into_body(hand, "n", "item.id")
        page.get_by_text("Retries, limits and queue").press("Enter")
        hand.field("Retry on failure").check()
        hand.write("Initial delay (seconds)", "0.01")
        expect(page.get_by_role("region", name="Last run")).to_contain_text("Test of orders")
        press(page, "Run")
        expect(page.get_by_role("region", name="Last run")).not_to_contain_text("Test of orders")
        expect(last_run(page)).to_have_text("completed")

    assert sink.effects("ship") == {11: 1, 12: 1, 13: 1}
    assert [len(attempts) for attempts in sink.by_key("ship").values()] == [2, 2, 2]
