"""Tests optimizer suggestions and execution ETAs in the console, with real executions on one node.

With `THAIYYAL_SOAK=1`, the tests use only the keyboard, run axe-core on each state, and complete a release.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.analytics_scene import HOSTILE
from tests.browser.support.input_devices import Keys, Mouse
from tests.browser.support.login_link import log_in
from tests.browser.support.page_checks import WIDE, check_page, fact, rows
from tests.browser.support.suggestion_scene import OPTIONS, parcel, report, start, wait_for_rows
from tests.support.nodes.cluster_process import running_cluster
from tests.waiting import eventually
from thaiyyal.client import SyncClient

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
Page = playwright.Page
expect = playwright.expect
pytestmark = [pytest.mark.shard("console-insights"), pytest.mark.timeout(300)]

SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
Hands = Keys if SOAK else Mouse
Visit = Callable[[str], Page]
HISTORIES: dict[str, list[dict[str, str]]] = {
    "parcel": [{"address": "no_street"}] * 22 + [{"address": HOSTILE}] * 21,
    "letter": [{"address": "no_street"}] * 20 if SOAK else [],
    "report": [{}] * 24,
}


@dataclass
class SeededNode:
    address: str
    client: SyncClient


@pytest.fixture(scope="module")
def planted(browser: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SeededNode]:
    options = (*OPTIONS, "--slots", "1")
    with (
        running_cluster(tmp_path_factory.mktemp("planted"), voters=1, options=options) as cluster,
        cluster.client() as client,
    ):
        definitions = {"parcel": parcel(HOSTILE), "letter": parcel(), "report": report(), "unused": report()}
        for id, definition in definitions.items():
            client.register_workflow(definition, workflow_id=id)
        for id, inputs in HISTORIES.items():
            if inputs:
                start(client, id, inputs)
        wait_for_rows(client, sum(map(len, HISTORIES.values())))

        def has_found_both() -> bool:
            """Check for both suggestions. This is retried, because a rule can time out on a busy machine."""
            found = client.optimizer.analyze("parcel")
            assert len(found["suggestions"]) == 2, found
            return True

        eventually(has_found_both, what="the suggestions")
        yield SeededNode(cluster.leader().address, client)


@pytest.fixture(scope="module")
def window(browser: Any, planted: SeededNode) -> Iterator[Page]:
    """A page shared by all tests, because loading the console takes longer than most of them."""
    context = browser.new_context(base_url=planted.address, viewport=WIDE, reduced_motion="reduce")
    context.set_default_timeout(WAIT_MS)
    page = context.new_page()
    log_in(page, login(planted.address))
    page.get_by_role("heading", name="Executions").wait_for()
    page.evaluate(axe.Axe().axe_script)
    yield page
    context.close()


@pytest.fixture
def visit(window: Page) -> Iterator[Visit]:
    """A function that opens a page. Teardown checks for script errors and failed requests.

    Two failures are expected: a plan with invalid steps, and a request that races with a new login.
    """
    found: list[str] = []

    def answered(response: Any) -> None:
        about = response.status, response.url.rpartition("/")[2]
        if response.status >= 400 and about not in ((422, "plan"), (403, "cluster")):
            found.append(f"{response.status} {response.url}")

    def failed(error: Exception) -> None:
        found.append(str(error))

    def opened(place: str) -> Page:
        window.goto(f"/#/{place}")
        return window

    window.on("response", answered)
    window.on("pageerror", failed)
    yield opened
    window.goto("/#/nothing")
    window.get_by_text("Page not found").wait_for()
    window.remove_listener("response", answered)
    window.remove_listener("pageerror", failed)
    assert not found


def listed(page: Page) -> Any:
    return page.get_by_role("list", name="Open suggestions").get_by_role("button")


def earlier(page: Page) -> Any:
    return page.get_by_role("region", name="Past suggestions")


def test_a_viewer_reads_all_and_changes_nothing(visit: Visit, planted: SeededNode) -> None:
    page = visit("executions")
    log_in(page, f"/#/login?token={planted.client.access.create_token('vera', role='viewer').text}")
    try:
        page.locator(".who", has_text="vera").wait_for()
        visit("workflows/parcel?tab=suggestions")
        expect(page.get_by_text("Auto-optimize is off.")).to_be_visible()
        expect(page.locator(".mark-changed")).to_have_count(1)
        expect(page.get_by_role("button", name=re.compile("^(Test|Decline)…"))).to_have_count(0)
        expect(page.get_by_role("switch")).to_have_count(0)
    finally:
        log_in(page, login(planted.address))
        page.locator(".who", has_not_text="vera").wait_for()


def test_a_suggestion_is_read_checked_in_analytics_declined_and_another_one_tried_and_stopped(
    visit: Visit, planted: SeededNode
) -> None:
    page = visit("workflows/parcel")
    hands = Hands(page)
    hands.enter(page.get_by_role("tab", name="Versions"))
    page.keyboard.press("ArrowRight")
    expect(listed(page)).to_contain_text(["address: do not retry no_street", f"do not retry {HOSTILE}"])
    expect(page.get_by_role("tab", name="Suggestions 2")).to_be_visible()

    hands.use(listed(page).last)
    card = page.get_by_role("article", name="Suggestion 2")
    expect(card).to_contain_text("-2 attempts for 49 % of executions")
    expect(card).to_contain_text(
        re.compile("Assumptions.+Auto-optimize.?Not eligible: .+retries: no recent tests")
    )
    expect(card.locator(".mark-changed")).to_have_text(re.compile(re.escape(HOSTILE)))
    expect(rows(page, "Proposed change")).to_contain_text(["addresspolicy.retry.non_retryable"])
    evidence = rows(page, "Evidence data")
    expect(evidence.last).to_contain_text(f"{HOSTILE}21420")
    if SOAK:
        check_page(page)

    said = evidence.all_text_contents()
    hands.press("Open in Analytics", "link")
    expect(rows(page, "Rows")).to_have_text(said)
    hands.press("suggestion 2 of parcel", "link")

    hands.press("Decline…")
    hands.field("Reason").fill(f"`{HOSTILE}`")
    page.keyboard.press("Enter")
    expect(earlier(page)).to_contain_text(re.compile(f"declined2 .+“`{re.escape(HOSTILE)}`”"))
    expect(listed(page)).to_have_count(1)
    expect(page.locator(".suggestions :focus")).to_have_count(1)

    hands.press("Test…")
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("status")).to_contain_text(
        re.compile("The test takes at least .+ 5.%, 25.% and 100.%")
    )
    hands.use(dialog.locator("summary"))
    hands.field("Stages").fill("100")
    expect(dialog.get_by_role("alert")).to_contain_text("include a share below 100")
    expect(dialog.get_by_role("button", name="Start test")).to_be_disabled()
    hands.field("Stages").fill("10")
    hands.field("Stage duration").fill("3d")
    expect(dialog.get_by_role("status")).to_contain_text("The test takes at least 6 days")
    if SOAK:
        check_page(page, "dialog")
    assert planted.client.optimizer.suggestions("parcel")["trying"] is None
    hands.press("Start test")
    expect(page.get_by_role("region", name="Current test")).to_contain_text("1 as version 2, on 10 % of")
    expect(page.get_by_role("region", name="Release")).to_contain_text("Each stage lasts at least 3 d")
    expect(listed(page)).to_contain_text(["testing"])
    expect(page.get_by_role("button", name=re.compile("^(Test|Decline)…"))).to_have_count(0)
    check_page(page)

    hands.press("Roll back…")
    hands.press("Roll back to version 1")
    expect(earlier(page).get_by_role("listitem").first).to_contain_text("rolled back1 address")
    expect(page.get_by_role("region", name="Current test")).to_have_count(0)


@pytest.mark.slow
def test_a_successful_experiment_shows_its_measured_effect(visit: Visit, planted: SeededNode) -> None:
    page, client = visit("workflows/letter?tab=suggestions"), planted.client
    mouse = Mouse(page)
    mouse.press("Test…")
    page.get_by_text("Release settings").click()
    for label, text in {"Stages": "50", "Stage duration": "1s", "Minimum executions": "5"}.items():
        mouse.field(label).fill(text)
    mouse.press("Start test")
    expect(page.get_by_role("region", name="Current test")).to_be_visible()

    def is_over() -> bool:
        start(client, "letter", HISTORIES["letter"][:6])
        return client.optimizer.suggestions("letter")["trying"] is None

    eventually(is_over, every_s=1, what="the end of the release")
    expect(earlier(page)).to_contain_text(re.compile("succeeded1 address.+attempts of address 3 → 1"))
    expect(earlier(page)).to_contain_text("retries: 1 of 1 test succeeded")
    earlier(page).get_by_role("link", name="version 2").click()
    expect(page.locator("header.top")).to_contain_text("version 2live")


def test_the_empty_page_says_why_and_enabling_auto_needs_confirmation(
    visit: Visit, planted: SeededNode
) -> None:
    page = visit("workflows/unused?tab=suggestions")  # this starts the analysis
    expect(page.locator(".empty")).to_contain_text("Version 1 has had no executions in the last 14 days")
    switch, hands = page.get_by_role("switch", name="Auto-optimize"), Hands(page)
    hands.use(switch)
    expect(switch).not_to_be_checked()
    hands.press("Turn on")
    expect(switch).to_be_checked()
    assert planted.client.optimizer.suggestions("unused")["auto"]["on"]
    hands.use(switch)
    expect(switch).not_to_be_checked()


def test_an_execution_says_when_it_will_end_and_which_step_takes_unusually_long(
    visit: Visit, planted: SeededNode
) -> None:
    client = planted.client
    pausing = client.start(workflow_id="report", inputs={"pause": "15m"})
    eventually(lambda: client.get(pausing.id).eta, what="an expected end")
    page = visit(f"executions/{pausing.id}")
    expect(fact(page, "ETA")).to_have_text(re.compile(r"\d\d:\d\d.* to .*\d\d:\d\d"))
    client.cancel(pausing.id)
    expect(fact(page, "ETA")).to_have_count(0)

    hanging = client.start(workflow_id="report", inputs={"figures_s": 600})
    visit(f"executions/{hanging.id}")
    expect(page.get_by_role("status", name="Wait reasons")).to_contain_text("is slower than 9")
