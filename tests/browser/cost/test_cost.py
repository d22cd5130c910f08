"""Tests the Cost page on one node with three days of usage by two tenants."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from contextlib import contextmanager
from decimal import Decimal
from typing import Any

import pytest

from tests.browser.analytics.test_analytics import axe
from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.cost_scene import (
    PRICES,
    create_tight_budget,
    metered_workflow,
    node_with_cost_history,
    run_oversized_workflow,
    token_of,
)
from tests.browser.support.input_devices import Mouse
from tests.browser.support.login_link import log_in
from tests.browser.support.page_checks import WIDE, check_page, fact, rows
from tests.support.nodes.node_process import NodeProcess

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = [pytest.mark.shard("console-insights"), pytest.mark.timeout(300)]


@contextmanager
def visiting(browser: Any, served: NodeProcess, link: str, *, expected_status: int = 0) -> Iterator[Page]:
    """Yield a logged-in page, and check afterwards that no script or request failed unexpectedly."""
    found: list[str] = []
    context = browser.new_context(base_url=served.address, viewport=WIDE, timezone_id="Pacific/Honolulu")
    context.set_default_timeout(WAIT_MS)
    page = context.new_page()
    page.on("console", lambda message: found.append(message.text) if message.type == "error" else None)
    page.on("pageerror", lambda error: found.append(str(error)))
    log_in(page, link)
    page.get_by_role("heading", name="Executions").wait_for()
    page.evaluate(axe.Axe().axe_script)
    yield page
    context.close()
    assert not [text for text in found if f"a status of {expected_status} " not in text]


@pytest.fixture(scope="module")
def served(browser: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node_with_cost_history(tmp_path_factory.mktemp("cost"), days_before=2) as running:
        yield running


@pytest.fixture(scope="module")
def admin(browser: Any, served: NodeProcess) -> Iterator[Page]:
    """An admin's page. Setup sets a node price from the empty state, and then replaces the whole price list."""
    with visiting(browser, served, login(served.address)) as page:
        page.get_by_role("link", name="Cost").click()
        expect(page.locator(".empty")).to_contain_text("No prices set")
        check_page(page)
        mouse = Mouse(page)
        mouse.press("Set prices")
        mouse.write("Currency", "usd")
        mouse.write("Price per node-hour", "0.20\n")
        expect(fact(page, "Total")).to_contain_text("USD")
        assert Decimal(served.request("GET", "/v1/cost/prices")["nodes"][0]["per_hour"]) == Decimal("0.2")
        served.request("PUT", "/v1/cost/prices", {**PRICES, "reprice_past": True})
        page.get_by_role("button", name="Refresh").click()
        yield page


def amounts(page: Page, name: str, *, column: int = -2) -> list[Decimal]:
    """Return the amount of each row, followed by the total."""
    expect(rows(page, name).last).to_contain_text("Total")
    texts = rows(page, name).evaluate_all(
        "(rows, at) => rows.map(row => [...row.cells].at(at).innerText)", column
    )
    return [Decimal(text.replace(",", "")) for text in texts]


def test_rows_add_up_to_the_api_total_for_every_grouping(admin: Page) -> None:
    page, mouse = admin, Mouse(admin)
    page.goto("/#/cost")
    with page.expect_response(re.compile(r"last=7d&by=workflow$")) as answered:
        mouse.pick("Period", "7d")
    report = answered.value.json()
    expect(fact(page, "Total")).to_have_text(f"{report['total']['rounded']} EUR")
    assert amounts(page, "Cost by workflow")[:-1] == [Decimal(line["rounded"]) for line in report["lines"]]
    expect(rows(page, "Cost by workflow").nth(-2)).to_contain_text("idle")
    expect(page.locator(".note.wait")).to_contain_text("counted as 0: the meter stamps")
    expect(page.locator(".chart svg > g")).to_have_count(7)
    expect(page.locator(".chart .cost-idle")).to_have_count(3)
    check_page(page)
    page.get_by_label("Include idle capacity").uncheck()
    expect(page.locator(".chart .cost-idle")).to_have_count(0)

    for by, column in (("tenant", -2), ("day", -1), ("step", -2), ("execution", -2), ("tag", -2)):
        mouse.pick("Group by", by)
        if by == "tag":
            mouse.write("Tag name", "team\n")
        *lines, total = amounts(page, f"Cost by {by}", column=column)
        assert sum(lines) == total, by
        expect(fact(page, "Total")).to_have_text(f"{total} EUR")
    expect(page.get_by_role("rowheader", name="without this tag")).to_be_visible()

    mouse.pick("Group by", "workflow")
    page.get_by_role("link", name="recommend").click()
    expect(rows(page, "Cost by step").first).to_contain_text("buy")
    expect(fact(page, "Idle")).to_have_count(0)
    total = amounts(page, "Cost by step")[-1]
    mouse.press("Export…")
    with page.expect_download() as download:
        mouse.press("Download")
    bill = list(csv.DictReader(download.value.path().read_text().splitlines()))
    assert round(sum(Decimal(row["BilledCost"]) for row in bill), 2) == total


def test_a_budget_queues_an_execution_and_starts_it_when_raised(admin: Page, served: NodeProcess) -> None:
    page, mouse = admin, Mouse(admin)
    page.goto("/#/cost?tab=budgets&tenant=default")
    expect(page.locator(".empty")).to_contain_text("has no budgets")
    mouse.press("Create a budget")
    mouse.write("Workflow", "summarise")
    mouse.write("Amount", "1,000\n")
    expect(mouse.field("Amount")).to_have_accessible_description(re.compile("without commas"))
    mouse.write("Amount", "0.10\n")
    card = page.get_by_role("article", name="default:month:summarise")
    expect(card.locator(".status")).to_have_text("used up")

    with served.client() as client:
        held = client.start(workflow_id="summarise").id
    page.goto(f"/#/executions/{held}")
    page.get_by_role("link", name="View budgets").click()
    expect(fact(card, "Queued")).to_have_text("1 execution")
    check_page(page)
    mouse.press("Edit default:month:summarise")
    mouse.write("Amount", "123456789.123456789\n")
    expect(card).to_contain_text("123,456,789.123456789 EUR per month")
    expect(fact(card, "Used up")).to_have_text("not this month")
    with served.client() as client:
        assert client.wait(held, timeout_s=30).status == "completed"
    mouse.press("Delete default:month:summarise")
    mouse.press("Delete")
    expect(card).to_have_count(0)


def test_a_tenant_user_sees_only_the_cost_and_forecast_of_that_tenant(
    browser: Any, admin: Page, served: NodeProcess
) -> None:
    create_tight_budget(served, "shop:month")
    served.request("PUT", "/v1/cost/budgets/default:day", {"amount": "1000"})
    with visiting(browser, served, f"/#/login?token={token_of(served, 'shop', 'viewer')}") as page:
        page.get_by_role("link", name="Cost").click()
        expect(rows(page, "Cost by workflow").locator("th")).to_have_text(["recommend", "remind", "Total"])
        expect(page.locator("main")).not_to_contain_text(re.compile("idle|tenant|stamps", re.IGNORECASE))
        with page.expect_response("**/v1/cost/budgets?*") as answered:
            page.get_by_role("tab", name="Budgets").click()
        [budget] = answered.value.json()["items"]
        expect(fact(page, "Used up")).to_have_text([f"{budget['forecast']['used_up_at'][:10]} (UTC)"])
        expect(page.get_by_role("tabpanel").get_by_role("button")).to_have_count(0)
        page.get_by_role("tab", name="Rightsizing").click()
        expect(page.get_by_text("No recommendations yet")).to_be_visible()
        expect(rows(page, "Step sizes").locator("summary")).to_have_text(["needs 97 more attempts"] * 2)
        expect(page.get_by_role("heading", name="Nodes")).to_have_count(0)
        check_page(page)


def test_an_unschedulable_step_links_to_the_capacity_of_the_nodes(admin: Page, served: NodeProcess) -> None:
    page = admin
    with served.client() as client:
        stuck = client.start(metered_workflow({}, resources={"gpu": 2})).id
    page.goto(f"/#/executions/{stuck}")
    expect(page.get_by_role("status", name="Wait reasons")).to_contain_text("the largest live node has 1")
    page.get_by_role("link", name="View nodes").click()
    expect(fact(page, "gpu")).to_have_text("0 / 1")
    expect(fact(page, "Memory")).to_have_text(re.compile(r"^0 / \d+(\.\d\d?)? GiB$"))
    expect(fact(page, "Resource limits")).to_have_text(re.compile("^enforced by (polling|the kernel)$"))
    page.goto("/#/cost?tab=sizes")
    expect(page.get_by_role("heading", name="Nodes of class standard")).to_be_visible()


@pytest.mark.slow
def test_an_oversized_step_shows_a_recommended_setting_to_paste(admin: Page, served: NodeProcess) -> None:
    run_oversized_workflow(served)
    [step] = served.request("GET", "/v1/cost/sizes?workflow=thumbnail")["steps"]
    admin.goto("/#/cost?tab=sizes&workflow=thumbnail")
    card = admin.get_by_role("article", name="buy of thumbnail")
    expect(card.locator("pre")).to_have_text(step["line"])
    expect(card).to_contain_text("Currently requests 0.5 cpu, 1 GiB")
    expect(card.get_by_role("listitem")).to_have_count(len(step["why"]))
    check_page(admin)
