"""Tests schedules in the console: the month view, reasons for skipped runs, backfills, and the form."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from tests.browser.conftest import Scene, login
from tests.browser.support.login_link import log_in
from tests.waiting import eventually
from thaiyyal.client import SyncClient

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

REPORT: dict[str, Any] = {
    "language": 2,
    "inputs": {"day": {"type": "string", "required": True}, "copies": {"type": "number", "default": 1}},
    "nodes": [{"id": "write", "type": "set", "data": {"values": {"day": "{{ inputs.day }}"}}}],
    "edges": [],
}
INPUTS = {"day": "{{ schedule.time }}"}


@pytest.fixture
def client(scene: Scene) -> Iterator[SyncClient]:
    with scene.cluster.client() as client:
        client.register_workflow(REPORT, workflow_id="report")
        yield client


def put(client: SyncClient, name: str, **more: Any) -> None:
    client.schedules.put(
        name, {"workflow": "report", "when": {"cron": "0 2 * * *"}, "inputs": INPUTS, **more}
    )


def test_a_skipped_day_says_why_and_a_backfill_runs_the_days_before(page: Page, client: SyncClient) -> None:
    now = datetime.now(UTC)
    past = [now - timedelta(days=days) for days in (3, 2)]
    times = [time.strftime("%Y-%m-%dT%H:%M:%S") for time in (*past, now + timedelta(seconds=3))]
    put(client, "stock-taking", when={"at": times})
    client.schedules.pause("stock-taking", reason="the shop moves")
    [decision] = eventually(lambda: client.schedules.log("stock-taking")[0], what="a decision")
    day = datetime.fromisoformat(decision.time)

    page.get_by_role("link", name="Triggers").click()
    page.get_by_role("link", name="stock-taking").click()
    page.get_by_role("button", name=f"{day:%A} {day.day} {day:%B}: 1 skipped").click()
    expect(page.get_by_label("Day", exact=True)).to_contain_text("the shop moves")

    page.get_by_role("button", name="Backfill…").click()
    page.get_by_label("First day").fill(f"{past[0]:%Y-%m-%d}")
    page.get_by_label("Last day").fill(f"{past[1]:%Y-%m-%d}")
    page.get_by_role("button", name="Preview runs").click()
    expect(page.get_by_role("dialog")).to_contain_text("2 runs")
    page.get_by_role("button", name="Start 2 runs").click()
    for each in past:
        page.goto(f"/#/triggers/stock-taking?month={each:%Y-%m}")
        there = page.get_by_role("button", name=f"{each:%A} {each.day} {each:%B}: 1 completed")
        expect(there.first).to_be_visible()
    page.get_by_text("1 past backfill").click()
    expect(page.get_by_text("2 of 2 runs")).to_be_visible()


@pytest.mark.smoke
def test_the_form_previews_scheduled_times_and_shows_errors_beside_their_fields(
    stranger: Page, scene: Scene, client: SyncClient
) -> None:
    log_in(stranger, login(scene.address))
    stranger.get_by_role("link", name="Triggers").click()
    stranger.get_by_role("link", name="Create schedule", exact=True).click()
    stranger.get_by_label("Name", exact=True).fill("nightly")
    stranger.get_by_label("Workflow", exact=True).select_option("report")
    stranger.get_by_label("day *").fill("{{ schedule.time }}")
    stranger.get_by_label("copies").fill("{{ 1 + 1 }}")
    stranger.get_by_label("Time zone").fill("Europe/Berlin")
    expression = stranger.get_by_label("Cron expression")
    expression.fill("30 25 * * *")
    expect(expression).to_have_accessible_description(re.compile("hour must be 0 to 23"))
    expression.fill("30 2 29 2 *")
    following = stranger.get_by_label("Next runs")
    expect(following).to_contain_text(re.compile(r"29 Feb( \d+)? 01:30 \(02:30 Europe/Berlin\)"))

    stranger.get_by_role("link", name="Executions").first.click()  # input survives navigation
    stranger.go_back()
    expect(expression).to_have_value("30 2 29 2 *")
    stranger.get_by_text("Concurrency and failures").click()
    deadline = stranger.get_by_label("Finish within")
    deadline.fill("soon")
    stranger.get_by_role("button", name="Create", exact=True).click()
    expect(deadline).to_have_accessible_description(re.compile("not 'soon'"))
    deadline.select_text()
    stranger.keyboard.type("4h")  # the rejected value can be fixed in place, key by key
    expect(deadline).to_have_value("4h")
    stranger.get_by_role("button", name="Create", exact=True).click()
    expect(stranger.get_by_role("grid")).to_be_visible()
    saved = client.schedules.get("nightly").definition
    assert saved["when"] == {"cron": "30 2 29 2 *", "zone": "Europe/Berlin"}
    assert saved["inputs"] == {"day": "{{ schedule.time }}", "copies": "{{ 1 + 1 }}"}
    assert saved["finish_within"] == "4h"


def test_concurrent_changes_by_a_colleague_are_preserved(page: Page, client: SyncClient) -> None:
    put(client, "weekly", tags={"team": "sales"}, concurrency={"max": 2, "key": "'shop'"})
    page.goto("/#/triggers/weekly?edit=1")
    page.get_by_label("Cron expression").fill("0 6 * * MON")
    put(client, "weekly", tags={"team": "sales"}, priority=7)
    expect(page.get_by_text("changed this trigger while you were editing it")).to_be_visible()
    page.get_by_role("button", name="Merge their changes").click()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_role("grid")).to_be_visible()
    saved = client.schedules.get("weekly").definition
    assert saved == {
        "workflow": "report",
        "when": {"cron": "0 6 * * MON"},
        "inputs": INPUTS,
        "tags": {"team": "sales"},
        "priority": 7,
    }


def test_a_schedule_that_a_colleague_deletes_meanwhile_can_be_created_again(
    stranger: Page, scene: Scene, client: SyncClient
) -> None:
    put(client, "short-lived")
    log_in(stranger, login(scene.address))
    expect(stranger.get_by_role("navigation", name="Pages")).to_be_visible()
    stranger.goto("/#/triggers/short-lived?edit=1")
    stranger.get_by_label("Cron expression").fill("0 6 * * MON")
    client.schedules.delete("short-lived")
    expect(stranger.get_by_text("was deleted while you were editing it")).to_be_visible()
    stranger.get_by_role("button", name="Save", exact=True).click()
    expect(stranger.get_by_role("grid")).to_be_visible()
    assert client.schedules.get("short-lived").definition["when"] == {"cron": "0 6 * * MON"}


def test_discard_resets_every_field(page: Page, client: SyncClient) -> None:
    put(client, "kept", inputs={**INPUTS, "shop": 7})
    page.goto("/#/triggers/kept?edit=1")
    others = page.get_by_label("Other inputs")
    others.fill('{"shop": 8}')
    page.get_by_role("button", name="Discard changes").click()
    expect(others).to_have_value(re.compile(r'"shop": 7'))
    expect(page.get_by_role("button", name="Discard changes")).to_have_count(0)


def test_an_event_trigger_queues_runs_by_default_and_a_schedule_skips_them(
    page: Page, client: SyncClient
) -> None:
    policy = page.get_by_label("When the limit is reached").locator("option:checked")
    page.goto("/#/triggers?new=1")
    page.get_by_text("Concurrency and failures").click()
    expect(policy).to_have_text("Skip the new run")

    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("link", name="Other trigger types").click()
    page.get_by_role("button", name="Event trigger").click()
    page.get_by_text("Concurrency and failures").click()
    expect(policy).to_have_text("Queue the new run")
    page.get_by_label("Name", exact=True).fill("on-paid")
    page.get_by_label("Workflow", exact=True).select_option("report")
    page.get_by_label("day *").fill("{{ schedule.event.time }}")
    page.get_by_label("Event type").fill("shop.order.paid")
    page.get_by_role("button", name="Create", exact=True).click()
    expect(page.get_by_role("heading", name="on-paid")).to_be_visible()
    assert client.schedules.get("on-paid").definition["when"]["event"] == "shop.order.paid"


def test_event_runs_are_shown_on_the_day_of_their_time_zone(page: Page, client: SyncClient) -> None:
    # a zone with another date
    zone = "Pacific/Kiritimati" if datetime.now(UTC).hour >= 10 else "Pacific/Pago_Pago"
    put(client, "far-away", when={"event": "far.away", "zone": zone})
    client.schedules.run("far-away")
    today = datetime.now(ZoneInfo(zone))
    page.goto("/#/triggers/far-away")
    day = page.get_by_role("button", name=f"{today:%A} {today.day} {today:%B}: 1")
    expect(day).to_have_attribute("aria-current", "date")


def test_a_calendar_is_created_from_text_lines_and_deleted_unless_a_schedule_uses_it(
    stranger: Page, scene: Scene, client: SyncClient
) -> None:
    log_in(stranger, login(scene.address))
    expect(stranger.get_by_role("navigation", name="Pages")).to_be_visible()
    stranger.goto("/#/calendars")
    stranger.get_by_role("button", name="Create calendar").first.click()
    stranger.get_by_label("Name").fill("freezes")
    stranger.get_by_label("Closed days", exact=True).fill("2027-12-20 18:00 to 2027-12-27 06:00 freeze")
    stranger.get_by_role("button", name="Create", exact=True).click()
    expect(stranger.get_by_text("Mon 20 Dec 2027 18:00 to Mon 27 Dec 2027 06:00")).to_be_visible()
    put(client, "by-freezes", calendar="freezes")
    stranger.get_by_role("button", name="Delete freezes").click()
    stranger.get_by_role("button", name="Delete", exact=True).click()
    expect(stranger.get_by_role("alert")).to_contain_text("Its dependents: schedule by-freezes")
    client.schedules.delete("by-freezes")
    stranger.get_by_role("button", name="Delete", exact=True).click()
    expect(stranger.get_by_role("link", name="freezes")).to_have_count(0)


def test_a_viewer_sees_the_month_and_no_buttons(stranger: Page, client: SyncClient) -> None:
    put(client, "read-only", description="<b>bold</b>")
    token = client.access.create_token("a reader", role="viewer")
    log_in(stranger, f"/#/login?token={token.text}")
    stranger.goto("/#/triggers/read-only")
    expect(stranger.get_by_text("<b>bold</b>")).to_be_visible()
    expect(stranger.get_by_role("grid")).to_be_visible()
    for name in "Run now", "Pause", "Backfill", "Delete":
        expect(stranger.get_by_role("button", name=name)).to_have_count(0)
    expect(stranger.get_by_role("link", name="Edit")).to_have_count(0)


def test_arrow_keys_move_through_days_and_across_months(page: Page, client: SyncClient) -> None:
    put(client, "by-keys")
    page.goto("/#/triggers/by-keys?month=2027-01&day=2027-01-30")
    page.get_by_role("button", name="Saturday 30 January").focus()
    for key in "ArrowRight", "ArrowDown":
        page.keyboard.press(key)
    sunday = page.get_by_role("button", name="Sunday 7 February")
    expect(sunday).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Sunday 7 February")).to_be_visible()
    expect(page.get_by_label("Day", exact=True)).to_contain_text("02:00")


PAGES = (
    "triggers",
    "triggers/looked-at",
    "triggers/looked-at?day={today}",
    "triggers?new=1",
    "triggers?new=choose",
    "triggers?new=event",
    "triggers?new=message",
    "triggers/looked-at?edit=1",
    "calendars",
)


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_schedule_pages_fit_a_phone_and_are_accessible(page: Page, client: SyncClient, theme: str) -> None:
    tomorrow = str(datetime.now(UTC).date() + timedelta(days=1))
    closed = [{"on": tomorrow, "why": "stock-taking"}]
    client.calendars.put("shop", {"closed": closed, "until": tomorrow})
    put(client, "looked-at", when={"cron": "*/5 * * * *"}, calendar="shop", finish_within="1h")
    page.emulate_media(color_scheme=theme, reduced_motion="reduce")
    found = []
    for width in 1400, 390:
        page.set_viewport_size({"width": width, "height": 800})
        for path in PAGES:
            page.goto("about:blank")
            page.goto(f"/#/{path.format(today=datetime.now(UTC).date())}")
            expect(page.locator("main h1").first).to_be_visible()
            page.wait_for_load_state("load")
            assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0, path
            for violation in axe.Axe().run(page).response["violations"]:
                found.append((path, violation["id"], [node["html"][:200] for node in violation["nodes"][:3]]))
    assert not found
