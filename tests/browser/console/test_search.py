"""Tests the searches of the console: executions by business key, the manual and the audit log."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from typing import Any

import pytest

from tests.browser.conftest import Scene
from tests.browser.support.office import Office
from tests.support.rigs.classified_data import flow, step

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

WAITS = flow(step("go", "wait_signal", name="go"))


@pytest.fixture
def office(browser: Any, studio: Scene) -> Iterator[Office]:
    office = Office(browser, studio, f"search-{os.urandom(4).hex()}")
    yield office
    office.close()


def search_palette(page: Any, text: str) -> Any:
    page.keyboard.press("Control+k")
    page.get_by_role("combobox", name="Go to").fill(text)
    return page.get_by_role("dialog").get_by_role("option")


def test_an_execution_is_found_by_its_business_key_with_or_without_its_workflow(office: Office) -> None:
    for workflow in ("order", "invoice"):
        office.client.register_workflow(WAITS, workflow_id=workflow)
    ids = {
        (workflow, key): office.client.start(workflow_id=workflow, business_key=key).id
        for workflow, key in (("order", "4711"), ("order", "20270117"), ("invoice", "A-4711-b"))
    }
    page = office.page("ann")
    page.goto("/#/executions")
    keys = page.locator(".executions .extent .row > :nth-child(4)")
    expect(page.get_by_role("columnheader").nth(3)).to_have_text("Business key")
    expect(keys).to_have_count(3)
    for text, found in {"4711": ["4711", "A-4711-b"], "order / 4711": ["4711"], "invoice / 4711": []}.items():
        page.get_by_label("Find business key").fill(text)
        page.keyboard.press("Enter")
        expect(keys).to_have_text(found)
    expect(page.get_by_text("No executions match")).to_be_visible()

    for text, key in {"4711": "4711", "20270117": "20270117", "order / 4711": "4711"}.items():
        search_palette(page, text)
        page.keyboard.press("Enter")  # The node has not responded yet.
        expect(page).to_have_url(re.compile(f"#/executions/{ids['order', key]}"))
    expect(search_palette(page, "20270117")).to_have_text([re.compile("^order / 20270117Execution")])
    page.get_by_role("combobox", name="Go to").fill("4711")
    expect(page.get_by_role("dialog").get_by_role("option").first).to_contain_text("order / 4711")


def test_an_idempotency_key_finds_its_execution_which_is_compared_by_business_key(office: Office) -> None:
    office.client.register_workflow(flow(step("one", "number", value=1)), workflow_id="payout")
    good, bad = (
        office.client.wait(office.client.start(workflow_id="payout", business_key=key).id).id
        for key in ("GOOD", "BAD")
    )
    page = office.page("ann")
    page.goto(f"/#/executions?text={bad}:pay:1")
    expect(page.locator(".executions .extent .row > :nth-child(4)")).to_have_text(["BAD"])
    search_palette(page, f"{bad}:pay:1")
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile(f"#/executions/{bad}"))
    page.get_by_role("tab", name="Compare").click()
    for text in ("payout/GOOD", "missing", "GOOD"):
        page.get_by_label("Compare with", exact=True).fill(text)
        page.keyboard.press("Enter")
        if text == "missing":
            expect(page.get_by_text("No execution found")).to_be_visible()
        else:
            expect(page.locator(".compare thead a")).to_have_text(good[-10:])


def test_the_manual_is_searched_in_full_and_its_text_is_fetched_once_on_demand(office: Office) -> None:
    page, fetched = office.page("ann"), []
    page.on("request", lambda request: fetched.append(1) if "manual.text" in request.url else None)
    page.goto("/#/manual")
    expect(page.get_by_role("heading", name="Browse the manual")).to_be_visible()
    assert not fetched
    results = page.get_by_role("region", name="Search results").get_by_role("listitem")
    page.get_by_label("Search the manual").press_sequentially("metrics")
    expect(results.first.get_by_role("link")).to_contain_text(re.compile("metrics", re.IGNORECASE))
    page.get_by_label("Search the manual").fill("--audit-tsa")
    expect(results.first.locator("mark")).to_have_text("--audit-tsa")
    results.first.get_by_role("link").click()
    expect(page.locator("article").get_by_text("--audit-tsa").first).to_be_attached()
    page.go_back()
    expect(results.first.locator("mark")).to_have_text("--audit-tsa")
    page.goto("/#/approvals")
    search_palette(page, "--audit-tsa").filter(has_text="›").first.click()
    expect(page).to_have_url(re.compile(r"#/manual/.*\?section="))
    expect(page.locator("article")).to_contain_text("--audit-tsa")
    assert len(fetched) == 1


def test_audit_filters_match_what_the_table_shows_and_the_log_is_verified(office: Office) -> None:
    id = office.client.start(WAITS).id
    with office.client_of("root") as root:
        root.access.revoke_token(root.access.create_token("vera", role="viewer").id)
    page = office.page("root")
    rows = page.locator(".audit .extent .row")
    for query, found in {
        "action=token": ["revoke api token.*vera: viewer", "create api token.*vera: viewer"],
        f"target={id[-10:]}": ["start execution"],
        "target=Vera&action=revoke": ["revoke api token"],
        "who=ART&action=start": ["start execution"],
    }.items():
        page.goto(f"/#/audit?{query}")
        expect(rows).to_have_text([re.compile(each) for each in found])
    page.goto("/#/audit")
    page.goto("/#/audit?action=revoek")
    expect(page.get_by_role("group", name="Suggestions")).to_be_visible()
    page.get_by_role("group", name="Suggestions").get_by_role("button", name="revoke api token").click()
    expect(rows).to_have_count(1)

    page.get_by_role("button", name="Verify log").click()
    expect(page.get_by_role("dialog")).to_contain_text("The log is intact.")
    page.keyboard.press("Escape")

    def without_closing_signature(route: Any) -> None:
        route.fulfill(body="".join(route.fetch().text().splitlines(keepends=True)[:-1]))

    page.route("**/v1/audit:export", without_closing_signature)
    page.get_by_role("button", name="Verify log").click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("stopped before the end")
