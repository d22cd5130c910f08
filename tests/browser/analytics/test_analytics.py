"""Tests the Analytics page on one node with finished executions."""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.analytics_scene import EACH_VERSION, HOSTILE, fill
from tests.browser.support.input_devices import Keys, Mouse
from tests.browser.support.login_link import log_in
from tests.browser.support.page_checks import WIDE, check_page, fact, rows
from tests.support.nodes.cluster_process import running_cluster
from thaiyyal.api.access.control import Role
from thaiyyal.client import SyncClient

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
Page = playwright.Page
expect = playwright.expect
pytestmark = [pytest.mark.shard("console-insights"), pytest.mark.timeout(300)]

Visit = Callable[[str], Page]
BY_STATUS = "select status, count(*) n from executions where workflow = 'order' group by all order by n desc"
PANELS = [
    {"title": "Ends", "query": "by-status", "show": "bars"},
    {"title": "Broken", "sql": "select error('out of ' || min(workflow)) from executions", "show": "table"},
    {"title": HOSTILE, "sql": f"select '{HOSTILE}' as a, 9007199254740993 as b", "show": "number"},
    {"title": "Days", "sql": "select ended_at::date as d, count(*) n from steps group by d", "show": "lines"},
    {"title": "No bars", "sql": "select 'a' as name, -1 as n", "show": "bars"},
]
APPROVAL_POLICY = """@id("orders") @agree("1 of role:viewer")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"order")
unless { principal in Role::"admin" };"""
ANOMALY = "tab=anomalies&workflow=log/workshop&since=2024-03-25&until=2024-03-26"


@dataclass
class AnalyticsNode:
    address: str
    client: SyncClient


@pytest.fixture(scope="module")
def ended(browser: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnalyticsNode]:
    with (
        running_cluster(tmp_path_factory.mktemp("ended"), voters=1, options=("--slots", "1")) as cluster,
        cluster.client() as client,
    ):
        fill(client)
        client.analytics.put_query("by-status", BY_STATUS, about=HOSTILE)
        client.analytics.put_dashboard("day", PANELS)
        client.analytics.put_slo("order", share=0.999, within_s=600)
        yield AnalyticsNode(cluster.leader().address, client)


@pytest.fixture(scope="module")
def window(browser: Any, ended: AnalyticsNode) -> Iterator[Page]:
    """A page shared by all tests, because loading the console takes longer than most of them."""
    context = browser.new_context(base_url=ended.address, viewport=WIDE, timezone_id="Asia/Kolkata")
    context.set_default_timeout(WAIT_MS)
    page = context.new_page()
    log_in(page, login(ended.address))
    page.get_by_role("heading", name="Executions").wait_for()
    page.evaluate(axe.Axe().axe_script)
    yield page
    context.close()


@pytest.fixture
def visit(window: Page) -> Iterator[Visit]:
    """A function that opens the page. Teardown checks that no script or request failed, except invalid queries."""
    found: list[str] = []

    def printed(message: Any) -> None:
        if message.type == "error" and not re.search("status of (400|422)", message.text):
            found.append(message.text)

    def failed(error: Exception) -> None:
        found.append(str(error))

    def opened(query: str) -> Page:
        window.goto(f"/#/analytics?{query}")
        return window

    window.on("console", printed)
    window.on("pageerror", failed)
    yield opened
    window.goto("/#/nothing")
    window.get_by_text("Page not found").wait_for()
    window.unroute_all()
    window.remove_listener("console", printed)
    window.remove_listener("pageerror", failed)
    assert not found


def test_a_workflows_time_paths_and_slowdown_causes_are_reachable_by_keyboard(visit: Visit) -> None:
    page = visit("")
    keys = Keys(page)
    expect(page.get_by_label("Workflow")).to_have_value("log/workshop")  # it has the most executions
    keys.pick("Workflow", "o")
    expect(fact(page, "Executions")).to_have_text("64")
    expect(fact(page, "Failed")).to_have_text("4")
    expect(rows(page, "Time by category")).to_have_count(5)
    expect(rows(page, "Steps").filter(has_text="pack")).to_contain_text("waiting for a timer or signal")
    expect(rows(page, "Slowest executions").get_by_role("link")).to_have_count(10)
    expect(page.get_by_text(re.compile("^Data complete up to .* UTC"))).to_be_visible()
    check_page(page)

    keys.enter(page.get_by_role("tab", name="Duration"))
    page.keyboard.press("ArrowRight")
    edges, steps = page.locator(".react-flow__edge"), page.locator(".step")
    expect(edges).to_have_text(["60", "16", "44", "16", "", "16", "60", "60"])
    expect(steps.filter(has_text="never taken")).to_have_text(re.compile("^refused"))
    expect(steps.filter(has_text="pack")).to_have_attribute("data-heat", "4")
    expect(steps.filter(has_text=HOSTILE)).to_contain_text("16 · 25 %")
    widths = edges.locator(".react-flow__edge-path").evaluate_all(
        "(all) => all.map((one) => parseFloat(getComputedStyle(one).strokeWidth))"
    )
    assert widths[0] > widths[2] > widths[1] > widths[4]
    keys.press("check › is_big › review › is_fraud › pack › each › item ×3–5")
    expect(edges).to_have_text(["16", "16", "", "16", "", "16", "16", "16"])
    assert "path=" in page.url
    check_page(page)

    keys.enter(page.get_by_role("tab", name="Paths"))
    page.keyboard.press("ArrowRight")
    expect(page.get_by_text(re.compile("^No executions from"))).to_be_visible()
    expect(page.get_by_role("option", name="Two versions")).to_be_attached()
    keys.pick("Compare", "Two v")
    expect(page.get_by_role("heading", name="Version 2 of order is slower")).to_be_visible()
    expect(page.get_by_role("list", name="Causes")).to_contain_text("pack: an attempt takes")
    expect(rows(page, "Executions compared").last).to_contain_text("no significant difference")
    assert "versions=1%2C2" in page.url
    check_page(page)


def test_an_imported_log_is_shown_as_a_graph_and_its_anomaly_links_to_its_hour(visit: Visit) -> None:
    page = visit("tab=paths&workflow=log/workshop")
    expect(page.locator(".react-flow__edge")).to_have_text(["240", "240", "180", "60", "60"])
    expect(rows(page, "Paths").first).to_contain_text(f"receive › {HOSTILE}")
    page.goto(f"/#/analytics?{ANOMALY}")
    card = page.get_by_role("article")
    expect(card).to_contain_text(f"{HOSTILE} was slower from 2024-03-25 09:00 to 2024-03-25 10:00 UTC")
    expect(card).to_contain_text("was 10 s, compared with 2 s")
    check_page(page)
    card.get_by_role("link", name="View duration breakdown").click()
    expect(fact(page, "Executions")).to_have_text("60")
    expect(page.get_by_label("Since (UTC)")).to_have_value("2024-03-25T09:00")
    page.goto("/#/analytics?tab=anomalies")
    expect(page.get_by_text(re.compile("^Not enough .* to detect anomalies$"))).to_be_visible()


def test_gaps_sampling_and_empty_periods_are_explained_and_a_period_can_be_exported(visit: Visit) -> None:
    page = visit("workflow=order&since=2020-01-01&until=2020-01-02")
    gap = {"since": "2026-01-01T08:00:00Z", "until": "2026-01-01T09:00:00Z", "why": "disk", "text": "no room"}

    def with_gap(route: Any) -> None:
        route.fulfill(json=route.fetch().json() | {"gaps": [gap], "sampled": {"text": "1 in 32"}})

    expect(page.get_by_text("No executions in this period")).to_be_visible()
    page.route("**/v1/analytics/time?*", with_gap)
    page.get_by_role("button", name="Show all executions").click()
    expect(page.get_by_text("08:00 to 2026-01-01 09:00 UTC may be missing: no room")).to_be_visible()
    expect(page.get_by_text("Sampled: 1 in 32")).to_be_visible()
    page.goto("/#/workflows/order")
    page.locator("main").get_by_role("link", name="Analytics").click()
    expect(page.get_by_text("Sampled: 1 in 32")).to_be_visible()
    mouse = Mouse(page)
    mouse.press("Export…")
    mouse.pick("Format", "csv")
    with page.expect_download() as download:
        mouse.press("Download")
    assert download.value.suggested_filename == "order-executions.csv"
    assert len(list(csv.DictReader(download.value.path().read_text().splitlines()))) == 2 * EACH_VERSION


def test_a_query_is_autocompleted_run_and_saved_by_keyboard_and_its_rows_are_exact(
    visit: Visit, ended: AnalyticsNode
) -> None:
    page = visit("tab=sql")
    keys, field = Keys(page), page.get_by_role("textbox", name="Query")
    expect(page.get_by_role("button", name="error_step")).to_be_visible()
    keys.enter(page.get_by_role("button", name="Run"))
    for key in ("Shift+Tab", "Control+a"):
        page.keyboard.press(key)
    page.keyboard.type("select error_s")
    expect(page.get_by_role("listbox").get_by_role("option")).to_have_text([re.compile("^error_step")])
    page.keyboard.type(" from executions")
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("alert")).to_contain_text('"error_s" not found')

    text = "select range + $first as n, $text as t from range(10000) order by n"
    page.keyboard.press("Control+a")
    page.keyboard.insert_text(text)
    keys.write("$first", "9007199254740993")
    keys.write("$text", HOSTILE)
    page.keyboard.press("Control+Enter")
    expect(rows(page, "Rows").first.locator("td")).to_have_text(["9007199254740993", HOSTILE])
    expect(page.get_by_text("10,000 rows")).to_be_visible()
    assert rows(page, "Rows").count() < 100
    check_page(page)
    keys.enter(page.get_by_role("region", name="Rows"))
    page.keyboard.press("End")
    expect(page.get_by_role("cell", name="9007199254750992")).to_be_in_viewport()

    keys.press("Save…")
    keys.write("Name", "many")
    page.keyboard.press("Enter")
    expect(page.get_by_label("Saved query")).to_have_value("many")
    assert ended.client.analytics.query("many")["sql"] == text
    keys.press("Delete many")
    keys.press("Delete")
    expect(page.get_by_role("option", name="many")).to_have_count(0)
    keys.pick("Saved query", "by")
    expect(field).to_have_text(BY_STATUS)


def test_panels_load_two_at_a_time_and_each_shows_its_own_error(visit: Visit) -> None:
    page, held = visit("tab=goals"), []
    page.route("**/v1/analytics/sql", lambda route: held.append(route))
    page.get_by_role("tab", name="Dashboards").click()
    expect(page.get_by_text("Loading…")).to_have_count(len(PANELS))
    page.evaluate("fetch('/v1/login').then(() => {})")  # ensures that earlier requests have arrived
    assert len(held) == 2
    page.unroute("**/v1/analytics/sql")
    page.get_by_role("button", name="Refresh").click()
    expect(rows(page, "Bars of Ends")).to_have_text(["completed60", "failed4"])
    expect(page.get_by_role("article", name="Broken").get_by_role("alert")).to_contain_text("out of log/")
    expect(page.get_by_role("article", name=HOSTILE).locator("dd")).to_have_text(
        [HOSTILE, "9,007,199,254,740,993"]
    )
    expect(page.get_by_role("article", name="Days").locator(".dot")).to_have_count(5)
    expect(rows(page, "Rows of No bars")).to_have_text(["a-1"])
    expect(page.get_by_role("alert")).to_have_count(1)
    check_page(page)


def test_a_dashboard_and_an_slo_are_created_edited_and_deleted_by_keyboard(
    visit: Visit, ended: AnalyticsNode
) -> None:
    page = visit("tab=dashboards&dashboard=none")
    keys = Keys(page)
    keys.press("Create dashboard")
    keys.write("Name", "own")
    keys.write("Panel title", "Twice")
    keys.write("SQL", "select nothing")
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("Panel 1: ")
    keys.write("SQL", "select 2 * $n as d")
    page.keyboard.press("Control+Enter")
    expect(page.get_by_text("Enter a value for $n")).to_be_visible()
    keys.write("$n", "21")
    page.keyboard.press("Enter")
    expect(rows(page, "Rows of Twice")).to_have_text(["42"])
    keys.press("Edit")
    keys.pick("Chart type", "n")
    keys.press("Save")
    expect(fact(page, "d")).to_have_text("42")
    keys.press("Delete own")
    keys.press("Delete")
    expect(page.get_by_label("Dashboard", exact=True)).to_have_value("day")

    page.goto("/#/analytics?tab=goals&workflow=order")
    expect(page.get_by_role("article", name="order").locator(".status")).to_have_text("burning")
    keys.press("Create SLO")
    expect(page.get_by_text("An SLO with this name already exists")).to_be_visible()
    for label, text in {"Target (%)": "87.5", "Time limit": "10", "Name": "mild"}.items():
        keys.write(label, text)
    page.keyboard.press("Enter")
    expect(page.get_by_text("Enter a duration with a unit")).to_be_visible()
    keys.write("Time limit", "10m")
    page.keyboard.press("Enter")
    mild = page.get_by_role("article", name="mild")
    expect(fact(mild, "Error budget left")).to_have_text("50 %")
    check_page(page)
    keys.press("Edit mild")
    keys.write("Window", "1w")
    page.keyboard.press("Enter")
    expect(mild).to_contain_text("87.5 % of order executions complete within 10m, over 7d")
    keys.press("Delete mild")
    keys.press("Delete")
    expect(mild).to_have_count(0)
    assert [goal["name"] for goal in ended.client.analytics.slos()["items"]] == ["order"]


def test_a_viewer_sees_no_edit_controls_and_an_author_sees_that_approval_is_pending(
    window: Page, ended: AnalyticsNode, request: pytest.FixtureRequest
) -> None:
    page = window
    request.addfinalizer(lambda: log_in(page, login(ended.address)))

    def become(role: Role) -> None:
        log_in(page, f"/#/login?token={ended.client.access.create_token(role, role=role).text}")
        page.locator(".who", has_text=role).wait_for()

    become("viewer")
    for query, seen in {
        "goals": "Error budget left",
        "dashboards": "completed",
        "sql&query=by-status": HOSTILE,
    }.items():
        page.goto(f"/#/analytics?tab={query}")
        expect(page.get_by_text(seen, exact=True).first).to_be_visible()
        expect(page.get_by_role("button", name=re.compile("^(New|Edit|Delete|Save)"))).to_have_count(0)

    ended.client.access.put_rules(APPROVAL_POLICY)
    become("author")
    page.goto("/#/analytics?tab=goals")
    mouse = Mouse(page)
    mouse.press("Delete order")
    mouse.press("Delete")
    expect(page.get_by_role("dialog")).to_contain_text("needs approval from 1 of role:viewer")
    assert ended.client.analytics.slo("order")
