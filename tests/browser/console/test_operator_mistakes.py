"""Actions reach only what the user sees, searches find what is on the screen, and pages stay true."""

from __future__ import annotations

import os
import re
import unicodedata

import pytest
from playwright.sync_api import expect

from tests.browser.support.editor_actions import press, step_on
from tests.browser.support.office import Office
from tests.support.rigs.classified_data import flow, step
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually

WAITS = flow(step("go", "wait_signal", name="go"))
WIDE = {"width": 1280, "height": 800}


@pytest.fixture
def office(browser, studio):
    office = Office(browser, studio, f"mistakes-{os.urandom(4).hex()}")
    yield office
    office.close()


def opened(office, place, **options):
    page = office.page("root", viewport=WIDE, **options)
    page.goto(f"/#/{place}")
    return page


def rows(page):
    return page.locator(".extent .row")


def search(page, label, text):
    page.get_by_label(label).fill(text)
    page.keyboard.press("Enter")


def dead_letter(office, name):
    """Start an execution whose step `name` becomes a dead letter, and return its ID."""
    fails = step(name, "expression", {"policy": {"on_exhausted": "dead_letter"}}, expression="1 / inputs.n")
    id = office.client.start(flow(fails), inputs={"n": 0}).id
    eventually(lambda: office.client.dead_letters.list(execution=id)[0], what="a dead letter")
    return id


def test_terminating_asks_first_and_the_page_then_shows_the_new_status(office):
    id = office.client.start(WAITS).id
    page = opened(office, f"executions/{id}")
    press(page, "Stop…")
    assert office.client.get(id).status == "waiting"
    press(page, "Terminate")
    expect(page.locator("header.top .status")).to_have_text("terminated")
    expect(page.get_by_role("button", name="Stop…")).to_have_count(0)
    page.goto("/#/executions")
    expect(rows(page)).to_contain_text(["terminated"])


def test_changing_a_filter_clears_the_selection(office):
    for batch in "ab":
        office.client.start(WAITS, tags={"batch": batch})
    page = opened(office, "executions")
    expect(rows(page)).to_have_count(2)
    page.get_by_label("Select all loaded executions").check()
    search(page, "tag:value", "batch:a")
    expect(rows(page)).to_have_count(1)
    search(page, "tag:value", "")
    expect(rows(page)).to_have_count(2)
    expect(page.get_by_role("checkbox", checked=True)).to_have_count(0)


def test_a_bulk_purge_leaves_the_dead_letters_that_were_not_shown(office):
    shown, filtered_out = dead_letter(office, "pay"), dead_letter(office, "ship")
    page = opened(office, "dead-letters?step=pay")
    expect(rows(page)).to_have_count(1)
    press(page, "Purge all shown…")
    confirm = page.get_by_role("dialog").get_by_role("button", name="Purge")
    expect(confirm).to_be_enabled()
    later = dead_letter(office, "pay")
    expect(rows(page)).to_have_count(2)
    confirm.click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert office.client.wait(shown, timeout_s=30).status == "failed"
    assert {each.execution_id for each in office.client.dead_letters.list()[0]} == {filtered_out, later}


def test_a_bulk_redrive_asks_first(office):
    dead_letter(office, "pay")
    page, requests = opened(office, "executions"), []
    page.on("request", lambda one: one.url.endswith(":redrive") and requests.append(one))
    expect(rows(page)).to_have_count(1)
    page.get_by_label("Select all loaded executions").check()
    press(page, "Redrive dead letters…")
    expect(page.get_by_role("dialog")).to_contain_text("dead letters of 1 execution")
    assert not requests
    press(page, "Redrive")
    expect(page.locator(".messages")).to_contain_text("1 execution redriven")


def test_the_keyboard_does_not_submit_a_confirmation_whose_button_is_disabled(office):
    dead_letter(office, "pay")
    page = opened(office, "dead-letters")
    page.route("**/v1/dead-letters:purge", lambda route: route.abort())
    press(page, "Purge all shown…")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Could not count")
    page.evaluate("addEventListener('submit', () => (window.isSubmitted = true), { capture: true })")
    dialog.get_by_role("button", name="Cancel").press("Control+Enter")
    assert not page.evaluate("window.isSubmitted")


def test_a_double_click_starts_one_execution(office):
    office.client.register_workflow(WAITS, workflow_id="order")
    page, starts = opened(office, "workflows/order"), []
    page.on(
        "request", lambda one: one.method == "POST" and one.url.endswith("/executions") and starts.append(one)
    )
    page.get_by_role("button", name="Start").first.click()
    page.get_by_role("dialog").get_by_role("button", name="Start").dblclick()
    expect(page.locator("header.top .status")).to_have_text("waiting")
    assert len(starts) == 1


def test_resolving_one_item_does_not_send_another_in_doubt_item_again(office):
    with ledger() as bank:
        bank.behave = lambda _: Behaviour(status=504, applies_despite_error=True, delay_s=600)
        loop = flow(
            step("each", "for_each", items=[1, 2], max_concurrency=2),
            step("pay", "http", method="POST", url=bank.url("pay"), body={"n": "{{ item }}"}),
            edges="each.item>pay",
        )
        id = office.client.start(loop).id
        eventually(lambda: len(bank.attempts) == 2, what="both requests")
        bank.answer_all()
        office.client.wait(id, timeout_s=30)
        page = opened(office, f"executions/{id}")
        buttons = page.get_by_role("button", name="Resolve…")
        for left, status in (2, "failed"), (1, "completed"):
            expect(buttons).to_have_count(left)
            buttons.first.click()
            page.get_by_label("Outcome of the write").select_option(label="It took effect")
            page.get_by_role("textbox", name="Result").fill(str(left))
            press(page, "Resolve")
            expect(page.get_by_role("dialog")).to_have_count(0)
            expect(page.locator("header.top .status")).to_have_text(status)
        assert len(bank.attempts) == 2


@pytest.mark.parametrize("key", ['a b&c=d#e?f "g" \\ h', "100%_+/注文 4711"])
def test_a_business_key_with_special_characters_is_found_and_opened(office, key):
    id = office.client.start(WAITS, business_key=key).id
    office.client.start(WAITS, business_key="100 other")
    page = opened(office, "executions")
    for text in f" {key} ", key[:-1]:
        search(page, "Find business key", "")
        expect(rows(page)).to_have_count(2)
        search(page, "Find business key", text)
        expect(rows(page)).to_have_text([re.compile(re.escape(key))])
    page.reload()
    rows(page).get_by_role("link").click()
    expect(page.locator("main")).to_contain_text(key)
    assert id in page.url


def test_a_filter_ignores_case_and_the_encoding_of_accents(office):
    name = "Überweisung Café"
    office.client.register_workflow(WAITS, workflow_id="transfer", name=name)
    office.client.register_workflow(WAITS, workflow_id="other")
    page = opened(office, "workflows")
    for text in "ÜBERWEIS", unicodedata.normalize("NFD", name), "überweisung\N{NO-BREAK SPACE} café":
        search(page, "Filter by name", "")
        expect(rows(page)).to_have_count(2)
        search(page, "Filter by name", text)
        expect(rows(page)).to_contain_text([name])


def test_the_history_is_searched_by_the_text_that_it_shows(office):
    loop = flow(
        step("each", "for_each", items=[1, 2]),
        step("pay", "expression", expression="1"),
        edges="each.item>pay",
    )
    page = opened(office, f"executions/{office.client.run(loop).id}")
    page.get_by_role("tab", name="History").click()
    for text in "execution completed", "pay[1]", "execution_completed":
        search(page, "Search history", text)
        expect(rows(page).first).to_contain_text(text.replace("_", " "))
    search(page, "Search history", "seq")
    expect(rows(page)).to_have_count(0)


def test_a_time_filter_follows_daylight_saving_time(office):
    page = opened(office, "audit", timezone_id="Europe/Berlin")
    since = page.locator("input[type=datetime-local]").first
    for clock, timestamp in {
        "2026-01-15T12:00": "2026-01-15T12:00:00+01:00",
        "2026-07-15T12:00": "2026-07-15T12:00:00+02:00",
        "2026-03-29T02:30": "2026-03-29T01:30:00.000Z",  # Clocks skip this time.
    }.items():
        since.fill(clock)
        expect(page).to_have_url(re.compile(timestamp.replace(":", "%3A").replace("+", "%2B")))


def test_steps_whose_long_names_differ_at_the_end_can_be_told_apart(office):
    names = [f"load_customer_orders_from_warehouse_{region}" for region in ("emea", "apac")]
    workflow = flow(*[step(name, "expression", expression="1") for name in names], edges=">".join(names))
    page = opened(office, f"executions/{office.client.run(workflow).id}")
    is_end_visible = """(label) => {
        const text = (label.querySelector("span > span:last-child") ?? label).firstChild, end = new Range()
        end.setStart(text, text.length - 4)
        end.setEnd(text, text.length)
        return end.getBoundingClientRect().right <= label.getBoundingClientRect().right + 1
    }"""
    for name in names:
        assert step_on(page, name).locator("b").evaluate(is_end_visible)
        assert page.locator(".timeline").get_by_role("button", name=name).evaluate(is_end_visible)


def test_no_page_claims_to_be_empty_while_the_network_is_down(office):
    office.client.start(WAITS)
    page = opened(office, "home")
    titles = [
        "Executions",
        "Workflows",
        "Triggers",
        "Approvals",
        "Dead letters",
        "Connections",
        "Secrets",
        "Audit",
        "Home",
    ]

    def visit(title):
        page.goto(f"/#/{title.lower().replace(' ', '-')}")
        expect(page.locator("main h1")).to_have_text(title)

    for title in titles:  # This loads the code of each page.
        visit(title)
    page.context.set_offline(True)
    for title in titles:
        visit(title)
        expect(page.locator("main").get_by_text("The node is not responding").first).to_be_visible()
        expect(page.locator("main .empty")).to_have_count(0)
    page.goto("/#/executions")
    page.context.set_offline(False)
    expect(rows(page)).to_have_count(1)
    expect(page.get_by_role("alert")).to_have_count(0)


def test_a_page_whose_code_cannot_be_fetched_says_why(office):
    page = opened(office, "executions")
    expect(page.get_by_role("heading", name="Executions")).to_be_visible()
    page.context.set_offline(True)
    page.goto("/#/secrets")
    expect(page.locator("main .empty")).to_contain_text("The node is not responding")
    page.context.set_offline(False)
    press(page, "Reload")
    expect(page.get_by_role("heading", name="Secrets")).to_be_visible()
