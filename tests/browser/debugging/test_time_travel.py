"""Tests time travel in the console, on one node: past states, loop iterations, value lineage, and forks."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.editor_actions import press, step_on
from tests.browser.support.input_devices import Keys
from tests.browser.support.login_link import log_in
from tests.browser.support.time_travel_scene import BASKETS, event_of, order, place_order
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import flow, node_options, step
from tests.support.servers.ledger import Ledger, ledger
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("console-insights")

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")

WIDE = {"width": 1400, "height": 900}
RECORDING_BYTES_MAX = 20_000
FAULTS = """async (within) => {
    const faults = []
    for (const [theme, only] of [["dark", { runOnly: ["color-contrast"] }], ["light", {}]]) {
        document.documentElement.dataset.theme = theme
        const { violations } = await axe.run(within, { resultTypes: ["violations"], preload: false, ...only })
        for (const { id, impact, nodes } of violations)
            if (["serious", "critical"].includes(impact)) faults.push(`${theme}, ${id}: ${nodes[0].html}`)
    }
    return faults
}"""


@dataclass
class Shop:
    address: str
    client: SyncClient
    sink: Ledger
    order: str

    def ended(self, step: str, *path: int) -> int:
        return event_of(self.client, self.order, "step_completed", step, *path)


@pytest.fixture(scope="module")
def shop(browser: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    bound = f"recordings_execution_bytes_max={RECORDING_BYTES_MAX}"
    options = (*node_options(tmp_path_factory.mktemp("keys")), "--limit", bound)
    with (
        ledger() as sink,
        running_cluster(tmp_path_factory.mktemp("moments"), voters=1, options=options) as cluster,
        cluster.client() as client,
    ):
        yield Shop(cluster.leader().address, client, sink, place_order(client, sink.url("charges")))


@pytest.fixture(scope="module")
def window(browser: Any, shop: Shop) -> Iterator[Page]:
    """A page shared by all tests, because loading the console takes longer than most of them."""
    context = browser.new_context(base_url=shop.address, viewport=WIDE)
    context.set_default_timeout(WAIT_MS)
    page = context.new_page()
    log_in(page, login(shop.address))
    page.get_by_role("heading", name="Executions").wait_for()
    yield page
    context.close()


@pytest.fixture
def page(window: Page) -> Iterator[Page]:
    """The shared page. Teardown checks that no script failed."""
    found: list[Exception] = []

    def failed(error: Exception) -> None:
        found.append(error)

    window.on("pageerror", failed)
    yield window
    window.unroute_all()
    window.set_viewport_size(WIDE)
    window.goto("/#/nothing")
    window.get_by_text("Page not found").wait_for()
    window.remove_listener("pageerror", failed)
    assert not found


def assert_accessible(page: Page, within: str = "main") -> None:
    """Check that axe-core finds nothing serious in the light theme or in the colours of the dark theme."""
    expect(page.locator("[aria-busy=true]")).to_have_count(0)
    if not page.evaluate("!!window.axe"):
        page.evaluate(axe.Axe().axe_script)
    assert page.evaluate(FAULTS, within) == []


def value(page: Page, name: str) -> Locator:
    return page.get_by_role("region", name=name, exact=True)


def slider(page: Page) -> Locator:
    return page.get_by_role("group", name="Time travel")


def expect_panel(page: Page, step: str, seq: int) -> None:
    expect(page.get_by_role("complementary").get_by_role("heading", level=2)).to_have_text(step)
    expect(page.get_by_role("complementary").locator(".tag")).to_have_text(f"at event {seq}")


def test_a_keyboard_user_steps_back_through_a_loop_follows_lineage_and_forks(page: Page, shop: Shop) -> None:
    keys, wrong = Keys(page), shop.ended("discount", 2)
    page.goto(f"/#/executions/{shop.order}?step=charge")
    expect(value(page, "node.fee")).to_contain_text("value: 8")  # read by a template, not via an edge
    pages = page.evaluate("history.length")
    for name, *path in (("charge",), ("each",), ("discount", 3), ("basket", 3), ("discount", 2)):
        page.keyboard.press("Shift+ArrowLeft")
        expect_panel(page, name + "".join(f"[{one}]" for one in path), shop.ended(name, *path))
    expect(value(page, "output")).to_contain_text("total: -3")
    expect(value(page, "output").locator("mark")).to_have_text("was 10")
    expect(value(page, "inputs.voucher")).to_have_text("15")
    page.keyboard.press("ArrowLeft")
    expect_panel(page, "discount[2]", wrong - 1)
    expect(value(page, "output")).to_have_count(0)
    expect(value(page, "input from basket")).to_contain_text("total: 12")
    page.keyboard.press("ArrowRight")
    expect(page).to_have_url(re.compile(f"at={wrong}(&|$)"))
    assert page.evaluate("history.length") == pages
    page.reload()
    expect_panel(page, "discount[2]", wrong)

    keys.use(value(page, "output").get_by_role("button", name="-3"))
    lines = value(page, "Lineage").get_by_role("link")
    expect(lines.first).to_contain_text("input.total - inputs.voucher")
    expect(lines.filter(has_text=re.compile(r"^15 inputs\.voucher"))).to_have_count(1)
    assert_accessible(page)
    keys.use(lines.filter(has_text=re.compile(r"^12 node\.basket\.total")))
    expect_panel(page, "basket[2]", shop.ended("basket", 2))
    expect(value(page, "output")).to_contain_text("total: 12")

    keys.press("Fork from here…")
    fork, forecast = (
        keys.place.get_by_role("button", name="Fork", exact=True),
        value(page, "Fork preview"),
    )
    expect(forecast).to_contain_text(re.compile(r"Steps to run: 6.*discount\[2\].*Repeated writes: 1charge"))
    page.keyboard.press("ArrowLeft")  # handled by the dialog, not the page
    held: list[Route] = []
    page.route("**/fork", lambda route: held.append(route), times=1)
    with page.expect_request("**/fork"):
        keys.field("Inputs").fill(json.dumps({"baskets": BASKETS, "voucher": 5}))
    expect(fork).to_be_disabled()
    held[0].continue_()
    expect(forecast).to_contain_text(re.compile(r"stale: 2discount\[0\] used the old inputs\.voucher"))
    assert_accessible(page, "dialog")
    assert len(shop.sink.of("charges")) == 1
    keys.use(fork)
    expect(page.get_by_text("Forked from")).to_be_visible()
    expect(page.locator(".top .status")).to_have_text("completed")
    assert [each.body["amount"] for each in shop.sink.of("charges")] == [48, 25 + 10 + 7 + 26]


def test_a_fork_takes_a_result_and_a_version_and_starts_paused(page: Page, shop: Shop) -> None:
    fixed = order(shop.sink.url("fixed"))
    shop.client.register_workflow(fixed, workflow_id="order")
    page.goto(f"/#/executions/{shop.order}?at={shop.ended('discount', 2)}&step=discount")
    expect(value(page, "output")).to_contain_text("-3")
    press(page, "Fork from here…")
    press(page, "Override a result")
    expect(page.get_by_role("dialog").get_by_label("Step", exact=True)).to_have_value("discount[2]")
    expect(page.get_by_role("button", name="Fork", exact=True)).to_be_disabled()
    page.get_by_role("textbox", name="Result").fill('{"total": 0}')
    page.get_by_label("Version").select_option("2")
    page.get_by_label("Start paused").check()
    expect(value(page, "Fork preview")).to_contain_text("discount[2] overridden")
    press(page, "Fork")
    page.get_by_role("status", name="Wait reasons").get_by_role("button", name="Resume").click()
    expect(page.locator(".top .status")).to_have_text("completed")
    assert [each.body["amount"] for each in shop.sink.of("fixed")] == [25 + 10 + 0 + 16]


def test_key_repeat_keeps_one_request_in_flight_and_never_shows_a_stale_value(page: Page, shop: Shop) -> None:
    first, wanted = shop.ended("discount", 3), shop.ended("discount", 1)
    held: list[Route] = []
    # Add the route before loading the page, because a request sent right after it is added can bypass it.
    page.route(re.compile(rf"/at/(?!{first}\?)"), lambda route: held.append(route))
    page.goto(f"/#/executions/{shop.order}?at={first}&step=discount")
    expect_panel(page, "discount[3]", first)
    for _ in range(first - wanted):
        page.keyboard.down("ArrowLeft")
    page.keyboard.up("ArrowLeft")
    expect(slider(page)).to_contain_text("Loading state")
    expect_panel(page, "discount[3]", first)
    assert len(held) == 1
    with page.expect_request(f"**/at/{wanted}?*"):
        held[0].fulfill(status=429, json={"code": "overloaded", "detail": "two computations run"})
    expect(slider(page)).to_contain_text("The cluster is busy. Retrying")
    held[1].continue_()
    expect_panel(page, "discount[1]", wanted)
    expect(value(page, "output")).to_contain_text("total: 10")
    expect(page).to_have_url(re.compile(f"at={wanted}(&|$)"))
    assert len(held) == 2


def test_iterations_of_nested_loops_are_selected_and_arrow_keys_still_work_in_fields(
    page: Page, shop: Shop
) -> None:
    table = flow(
        step("rows", "for_each", items=[[1, 2, 3], [4, 5]]),
        step("cells", "for_each", items="{{ item }}"),
        step("cell", "expression", expression="item * 11"),
        edges="rows.item>cells cells.item>cell",
    )
    page.goto(f"/#/executions/{shop.client.run(table).id}?step=cell&round=0.2")
    expect(value(page, "output")).to_have_text("33")
    press(page, "Next iteration of rows")
    expect(value(page, "output")).to_have_text("55")
    page.get_by_label("Iteration of cells", exact=True).fill("0")
    page.keyboard.press("ArrowLeft")
    expect(value(page, "output")).to_have_text("44")
    expect(page).to_have_url(re.compile(r"\?step=cell&round=1\.0$"))
    step_on(page, "cells").click()
    expect(value(page, "output")).to_contain_text(re.compile("44.*55"))
    expect(step_on(page, "cells")).to_be_focused()
    page.keyboard.press("ArrowLeft")
    expect(page).to_have_url(re.compile(r"\?step=cells&at=\d+$"))
    assert_accessible(page)


def test_on_a_phone_lineage_leads_into_a_child_execution(page: Page, shop: Shop) -> None:
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(f"/#/executions/{shop.order}?step=charge")
    value(page, "node.fee").get_by_role("button", name="8", exact=True).click()
    line = value(page, "Lineage").get_by_role("link", name=re.compile(r"inputs\.baskets \* 2"))
    expect(line).to_be_in_viewport()
    assert page.evaluate("main.scrollWidth - main.clientWidth") <= 0
    line.click()
    expect(page.get_by_role("heading", name="fee", level=1)).to_be_visible()
    expect(value(page, "output")).to_have_text(re.compile("^8"))
    page.go_back()
    expect(line).to_be_visible()


def test_expanded_lineage_continues_at_its_first_new_line(page: Page, shop: Shop) -> None:
    many = flow(
        step("each", "for_each", items=list(range(12))),
        step("twice", "expression", expression="item * 2"),
        step("all", "expression", expression="sum(input.results)"),
        step("end", "expression", expression="input + 1"),
        edges="each.item>twice each.done>all all>end",
    )
    page.goto(f"/#/executions/{shop.client.run(many).id}?step=end")
    value(page, "output").get_by_role("button", name="133").click()
    page.get_by_role("button", name="Expand node.each.results").click()
    line = value(page, "Lineage").get_by_role("link", name="twice[10]")
    expect(line).to_be_focused()
    expect(line).to_be_in_viewport()


def test_past_the_recording_limit_an_execution_shows_its_history_and_says_why(page: Page, shop: Shop) -> None:
    long = flow(
        step("first", "expression", expression="7"),
        step("each", "for_each", items=list(range(8)), max_concurrency=1),
        step("text", "expression", expression=f'(item + "x").repeat({RECORDING_BYTES_MAX // 6})'),
        step("size", "expression", expression="length(input)"),
        edges="first>each each.item>text text>size",
    )
    id = shop.client.run(long).id
    page.goto(f"/#/executions/{id}?at={event_of(shop.client, id, 'step_completed', 'size', 7)}&step=first")
    expect(slider(page).get_by_role("status").last).to_contain_text("The recording ends at event")
    expect(value(page, "output")).to_have_text("7")
    expect(page.get_by_role("button", name="Fork from here…")).to_have_count(0)
    expect(page.get_by_role("alert")).to_have_count(0)
    page.get_by_label("State after event").press("Home")
    expect_panel(page, "first", 1)
    expect(value(page, "output")).to_have_count(0)
    expect(page.get_by_role("button", name="Fork from here…")).to_be_enabled()
    press(page, "Go to end")
    expect(page).not_to_have_url(re.compile("at="))
    page.reload()
    expect(slider(page)).to_contain_text("The recording ends at event")
    expect(value(page, "output")).to_have_text("7")
    page.goto(f"/#/executions/{id}")
    page.reload()
    press(page, "Fork from here…")
    expect(value(page, "Fork preview")).to_contain_text("its recording ends at event")


def test_a_past_state_of_a_running_execution_stays_in_view_and_is_masked_until_shown(
    page: Page, shop: Shop
) -> None:
    waiting = flow(
        step("pay", "expression", expression='"to " + inputs.iban'),
        step("wait", "wait_signal", name="go"),
        edges="pay>wait",
        inputs={"iban": {"type": "string", "class": "payment"}},
    )
    id = shop.client.start(waiting, inputs={"iban": "DE89"}).id
    page.goto(f"/#/executions/{id}?step=pay")
    expect(slider(page)).to_contain_text("step waiting wait")
    page.get_by_role("button", name="Inspect iterations and lineage").click()
    value(page, "output").get_by_role("button", name="[payment]").click()
    expect(value(page, "Lineage").locator(".mask").first).to_have_text("[payment]")
    press(page, "Show values…")
    press(page, "Show")
    expect(value(page, "inputs.iban")).to_contain_text("DE89")
    expect(value(page, "Lineage")).to_contain_text("DE89")
    press(page, "Hide values")
    expect(page.locator("main")).not_to_contain_text("DE89")
    shop.client.signal(id, "go")
    expect(page.locator(".top .status")).to_have_text("completed")
    expect(step_on(page, "wait")).to_contain_text("signal")
    expect(slider(page)).to_contain_text("step waiting wait")


def test_a_viewer_can_time_travel_but_cannot_fork(browser: Any, shop: Shop) -> None:
    token = shop.client.access.create_token("vera", role="viewer").text
    with browser.new_context(base_url=shop.address, viewport=WIDE) as context:
        page = context.new_page()
        log_in(page, f"/#/login?token={token}")
        page.get_by_role("heading", name="Executions").wait_for(timeout=WAIT_MS)
        page.goto(f"/#/executions/{shop.order}?at={shop.ended('discount', 2)}&step=discount")
        expect(value(page, "output")).to_contain_text("-3")
        expect(page.get_by_role("button", name="Fork")).to_have_count(0)


def test_steps_paused_at_breakpoints_are_shown_and_continued_and_a_workflow_offers_replay(
    page: Page, shop: Shop
) -> None:
    each = step("each", "for_each", items=[10, 20, 30], max_concurrency=3)
    price = step("price", "expression", expression="{total: item}")
    charge = step("charge", "http", method="POST", url=shop.sink.url("held"), body="{{ input }}")
    shop.client.register_workflow(
        flow(each, price, charge, edges="each.item>price price>charge"), workflow_id="~held"
    )
    shop.client.breakpoints.add("~held", "charge")
    id = shop.client.start(workflow_id="~held").id
    page.goto(f"/#/executions/{id}")
    why = page.get_by_role("status", name="Wait reasons")
    held = why.get_by_role("listitem").filter(
        has_text=re.compile(r"is paused at a breakpoint since .+, until ")
    )
    expect(held).to_have_count(3)
    expect(why).not_to_contain_text("in progress")  # the node's summary adds nothing to the reasons
    expect(step_on(page, "charge")).to_contain_text("paused at a breakpoint")
    why.get_by_role("button", name="charge[1]").click()
    expect(value(page, "input from price")).to_contain_text("20")
    assert_accessible(page)
    page.get_by_role("complementary").get_by_role("button", name="Continue").press("Enter")
    expect(held).to_have_count(2)
    page.get_by_role("button", name="Continue all").click()
    assert shop.client.wait(id, timeout_s=30).status == "completed"
    assert sorted(each.body["total"] for each in shop.sink.of("held")) == [10, 20, 30]

    page.goto("/#/workflows/~held")
    page.get_by_role("button", name="Replay recent executions").click()
    page.get_by_label("Changed workflow file").fill("my order.json")
    command = f"thaiyyal-node debug replay --workflow '~held' --last 1000 --with 'my order.json' --node {shop.address}"
    expect(page.locator("dialog .command")).to_have_text(command)
    assert_accessible(page, "dialog")
