"""Tests that a new user can use templates with only a browser, on a node that has nothing installed."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.browser.support.editor_actions import press
from tests.browser.support.empty_cluster import empty_console
from tests.browser.support.input_devices import Mouse
from tests.packages.wheel_folders import offline_index, wheels_of
from tests.support.servers.postgres import POSTGRES, Postgres, postgres

pytestmark = pytest.mark.timeout(300)

TEMPLATES = Path(__file__).parents[3] / "templates"


@pytest.fixture
def page(browser, tmp_path):
    """A page of a new node that has a master key. Its package index is a folder with the PostgreSQL driver."""
    with (
        offline_index(wheels_of("postgres", tmp_path)),
        empty_console(browser, tmp_path, route="templates") as page,
    ):
        yield page


@pytest.fixture
def database():
    """A PostgreSQL server with the tables from the README of `copy-new-rows`, and one customer."""
    if POSTGRES is None:
        pytest.skip("no PostgreSQL: install postgresql")
    psycopg = pytest.importorskip("psycopg")
    with postgres() as server:
        place = {"host": "127.0.0.1", "port": server.port, "user": server.user, "password": server.password}
        with psycopg.connect(**place, autocommit=True) as session:
            session.execute(
                (TEMPLATES / "copy-new-rows/README.md").read_text().split("```")[1].removeprefix("sql")
            )
            session.execute("insert into customers values (1, 'Ann', 'ann@example.com')")
            yield session


def create_connection(page, port):
    """Fill in the open connection dialog, and allow the connection to reach the local server."""
    dialog = page.get_by_role("dialog", name="connection")
    fields = {"Host *": "127.0.0.1", "Port": f"{port}", "Password": Postgres.password}
    for label, text in (fields | {"Database *": Postgres.database, "User *": Postgres.user}).items():
        dialog.get_by_label(label, exact=True).fill(text)
    dialog.get_by_label("TLS", exact=True).select_option("off")
    press(dialog, "Test connection")
    press(dialog, f"Save and allow 127.0.0.1:{port}")
    expect(dialog.get_by_role("status", name="Test result")).to_contain_text("Connected")
    press(dialog, "Save")
    expect(dialog).to_have_count(0)


def create_and_open(page):
    press(page, "Create workflow")
    page.get_by_role("link", name="Open workflow").click()
    page.get_by_role("button", name=re.compile("^Start")).first.click()


def run_to_completion(page):
    page.get_by_role("dialog").get_by_role("button", name=re.compile("^Start")).click()
    expect(page.locator(".top .status")).to_have_text("completed", ignore_case=True)


def test_a_template_gets_its_integration_and_connections_and_copies_real_rows(page, database):
    page.get_by_label("Search templates").fill("copy new rows")
    page.get_by_role("link", name="Copy new and changed rows").click()
    press(page, "Use template")
    press(page, "Install PostgreSQL")
    expect(page.get_by_role("list", name="Missing requirements")).to_have_count(0)
    for label in "Source database", "Target database":
        press(page.locator(".connection-field", has_text=label), "New connection")
        create_connection(page, database.info.port)
    create_and_open(page)
    run_to_completion(page)
    assert database.execute("select name from customers_copy").fetchall() == [("Ann",)]


def test_the_python_steps_of_a_template_are_reviewed_installed_and_run(page):
    page.goto("/#/templates/digest")
    press(page, "Use template")
    missing = page.get_by_role("list", name="Missing requirements")
    missing.get_by_text("View digest.py").click()
    expect(missing.get_by_text("def pick_sentences")).to_be_visible()
    expect(page.get_by_role("button", name="Install Python steps")).to_be_in_viewport(ratio=1)
    assert missing.evaluate("(list) => list.scrollWidth <= list.clientWidth")
    press(page, "Install Python steps")
    expect(missing).to_have_count(0)
    create_and_open(page)
    Mouse(page).place.get_by_role("textbox").first.fill("Rain falls. Rice grows.")
    run_to_completion(page)


def test_every_missing_requirement_of_every_built_in_template_has_a_button(page):
    names = sorted(each.parent.name for each in TEMPLATES.glob("*/template.json"))
    assert names
    for name in names:
        page.goto(f"/#/templates/{name}")
        with page.expect_response(f"**/{name}/use") as dry_run:
            press(page, "Use template")
        wizard = page.get_by_role("dialog", name=name)
        items = wizard.get_by_role("list", name="Missing requirements").get_by_role("listitem")
        lacks = dry_run.value.json()["lacks"]
        for lack in lacks:
            if lack["kind"] == "connection":
                as_field = wizard.get_by_role("option", name=f"{lack['name']} (does not exist)")
                expect(as_field.or_(items.filter(has_text=lack["name"])).first).to_be_attached()
        installs = sum(each["kind"] == "package" for each in lacks) + any(
            each["kind"] == "python" for each in lacks
        )
        expect(wizard.get_by_role("button", name=re.compile("^Install "))).to_have_count(installs)
        expect(items.filter(has_not=page.get_by_role("button"))).to_have_count(0)
        expect(wizard).not_to_contain_text(
            re.compile("thaiyyal-node|--load|Upload package"), use_inner_text=True
        )
        press(wizard, "Close")
