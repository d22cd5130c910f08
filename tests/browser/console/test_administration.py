"""Tests time zones of triggers, unsaved SQL, prices, waiting erasures and version labels in the console."""

from __future__ import annotations

import re

import pytest

from tests.browser.analytics.test_analytics import axe
from tests.browser.conftest import WAIT_MS
from tests.browser.support.input_devices import Mouse
from tests.browser.support.login_link import log_in
from tests.browser.support.page_checks import WIDE, check_page, rows
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import Person, flow, node_options, step

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def admin(browser, tmp_path_factory):
    options = node_options(tmp_path_factory.mktemp("keys"))
    with running_cluster(tmp_path_factory.mktemp("admin"), voters=1, options=options) as cluster:
        found = Person(cluster.leader())
        found.register("report", flow(step("a", "now")))
        yield found


@pytest.fixture
def visit(browser, admin):
    """Return a function that opens a page as a user in Honolulu, which has no daylight saving time."""
    context = browser.new_context(base_url=admin.node.address, viewport=WIDE, timezone_id="Pacific/Honolulu")
    context.set_default_timeout(WAIT_MS)
    page, errors = context.new_page(), []
    page.on("pageerror", lambda error: errors.append(str(error)))

    def open_page(path, role="admin"):
        log_in(
            page,
            f"/#/login?token={admin.post('/v1/access/tokens', name=role, role=role, tenant='*')['text']}",
        )
        page.goto(f"/#/{path}")
        page.evaluate(axe.Axe().axe_script)
        return page

    yield open_page
    context.close()
    assert not errors


def test_trigger_times_are_in_the_readers_zone_with_the_schedules_beside_them(visit, admin):
    for name, zone in ("tokyo", "Asia/Tokyo"), ("local", "Pacific/Honolulu"), ("world", "UTC"):
        admin.send(
            "PUT",
            f"/v1/schedules/{name}",
            {"workflow": "report", "when": {"cron": "0 20 * * *", "zone": zone}},
        )
    admin.post("/v1/schedules/tokyo/run")
    page = visit("triggers")
    for name, text in (
        ("tokyo", r"01:00 \(20:00 Asia/Tokyo\)"),
        ("local", "20:00"),
        ("world", r"10:00 \(20:00 UTC\)"),
    ):
        expect(page.get_by_role("row", name=name).locator("time").first).to_have_text(re.compile(f" {text}$"))
    admin.post("/v1/schedules/tokyo/pause", reason="Holiday.")
    page.get_by_role("link", name="tokyo").click()
    expect(page.locator(".note", has_text="Paused")).to_contain_text("Holiday. ")


def test_choosing_a_saved_query_asks_about_unsaved_text_and_clears_the_result(visit, admin):
    for name in "one", "two":
        admin.send("PUT", f"/v1/analytics/queries/{name}", {"sql": f"select '{name}' as word"})
    page = visit("analytics?tab=sql&query=one")
    mouse, field = Mouse(page), page.get_by_role("textbox", name="Query")
    expect(field).to_have_text("select 'one' as word")
    field.fill("select 42 as answer")
    mouse.press("Run")
    expect(rows(page, "Rows")).to_have_text(["42"])
    mouse.pick("Saved query", "two")
    page.get_by_role("button", name="Keep editing").click()
    expect(page.get_by_label("Saved query")).to_have_value("one")
    expect(field).to_have_text("select 42 as answer")
    expect(rows(page, "Rows")).to_have_text(["42"])
    mouse.pick("Saved query", "two")
    page.get_by_role("button", name="Discard changes").click()
    expect(field).to_have_text("select 'two' as word")
    expect(rows(page, "Rows")).to_have_count(0)
    mouse.pick("Saved query", "one")
    expect(field).to_have_text("select 'one' as word")


def test_prices_are_listed_corrected_added_and_deleted(visit, admin):
    gpu = {"labels": {"class": "gpu"}, "per_hour": "3", "parts": {"gpu": "1"}, "valid_from": "2020-01-01"}
    admin.send("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": [{"per_hour": "20"}, gpu]})
    page = visit("cost?tab=prices")
    mouse = Mouse(page)
    mouse.press("Edit price: All nodes")
    mouse.write("Price per node-hour", "0.2\n")
    page.get_by_role("button", name="Continue anyway").click()
    expect(rows(page, "Prices").first).to_contain_text("0.2 EUR per hour")
    mouse.press("Add price")
    mouse.pick("Price of", "meter")
    for label, text in ("Meter", "tokens"), ("Price", "2"), ("Number of units", "1000\n"):
        mouse.write(label, text)
    expect(rows(page, "Prices").last).to_contain_text("2 EUR per 1,000 units")
    check_page(page)
    mouse.press("Delete price: All nodes")
    mouse.press("Delete price")
    expect(rows(page, "Prices")).to_have_count(2)
    assert admin.get("/v1/cost/prices")["nodes"] == [gpu]


def test_a_waiting_erasure_links_to_its_execution_and_can_erase_now(visit, admin):
    classified = {"subject": "inputs.email", "inputs": {"email": {"class": "personal"}}}
    running = admin.start(
        flow(step("a", "wait_signal", name="go"), **classified), {"email": "ann@example.org"}
    )
    page = visit("privacy")
    mouse = Mouse(page)
    mouse.write("Data subject", "ann@example.org\n")
    mouse.press("Erase…")
    expect(page.get_by_role("dialog")).to_contain_text("tags")
    mouse.write("Reason", "case 17")
    mouse.press("Erase permanently")
    panel = page.get_by_role("complementary", name="Erasure er-1")
    expect(panel.get_by_role("link")).to_have_attribute("href", f"#/executions/{running['id']}")
    mouse.press("Erase now…")
    assert not admin.get("/v1/data/erasures/er-1")["now"]
    mouse.press("Terminate and erase")
    expect(panel.get_by_role("button", name="Download receipt")).to_be_visible()
    assert admin.ended(running)["status"] == "terminated"


def test_a_viewer_sees_no_buttons_that_change_privacy_settings(visit):
    page = visit("privacy?tab=classes", "viewer")
    expect(page.get_by_role("row", name="payment")).to_be_visible()
    buttons = page.locator("main").get_by_role("button")
    expect(buttons).to_have_count(0)
    for tab in "Legal holds", "Search":
        page.get_by_role("tab", name=tab).click()
        expect(page.locator(".empty")).to_contain_text("data:manage")
        expect(buttons).to_have_count(0)


def test_the_version_picker_follows_the_live_version(visit, admin):
    for number in 1, 2:
        admin.register("moving", flow(step("a", "expression", expression=f"{number}")))
    page = visit("workflows/moving")
    Mouse(page).press("Start…")
    live = page.get_by_role("dialog").get_by_role("option", name="(live)")
    expect(live).to_have_text("Version 2 (live)")
    admin.register("moving", flow(step("a", "expression", expression="3")))
    expect(live).to_have_text("Version 3 (live)")
