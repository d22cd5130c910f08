"""Tests that the console resolves in-doubt items, calls and whole selections, and resends no write unasked."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.browser.support.editor_actions import press, step_on
from tests.browser.support.page_checks import check_page, fact
from tests.support.code_packages import deploy
from tests.support.rigs.classified_data import flow, step
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")

CODE = """
    from thaiyyal import workflow

    @workflow
    async def three_posts(ctx, url: str):
        return [(await ctx.call("http", method="POST", url=url, body={"n": n}))["receipt"] for n in (1, 504, 3)]
"""


@pytest.fixture
def bank():
    """A service that responds to a new idempotency key with the status `n`, and applies the request after a 504."""
    with ledger() as sink:

        def behave(request):
            n = request.body["n"]
            status = (
                n
                if n >= 400 and not any(each.body == request.body for each in sink.of(request.name))
                else 200
            )
            return Behaviour(status=status, applies_despite_error=n == 504)

        sink.behave = behave
        yield sink


@pytest.fixture
def client(studio):
    with studio.cluster.client() as connected:
        yield connected


def pay(bank, n, name="pay", beside=None):
    return step("pay", "http", beside, method="POST", url=bank.url(name), body={"n": n})


def loop(bank, status):
    return flow(
        step("each", "for_each", items=[1, status, 3], max_concurrency=1),
        pay(bank, "{{ item }}"),
        step("after", "expression", expression="input.results[1].receipt"),
        edges="each.item>pay each.done>after",
    )


def ended(client, *arguments, **options):
    return client.wait(client.start(*arguments, **options).id, timeout_s=30).id


def sent(bank):
    return [each.body["n"] for each in bank.attempts]


def say_it_took_effect(page):
    page.get_by_label("Outcome of the write").select_option(label="It took effect")
    page.get_by_role("textbox", name="Result").fill('{"receipt": 99}')


def status(page):
    return page.locator("header.top .status")


def select_all(page, query, count):
    page.goto(f"/#/executions?{query}")
    expect(page.locator(".executions .extent .row")).to_have_count(count)
    page.get_by_label("Select all loaded executions").check()
    expect(page.get_by_text(" selected")).to_have_text([f"{count} selected"])


def test_a_failed_loop_shows_what_ran_and_its_in_doubt_item_is_resolved(editor, client, bank):
    id = ended(client, loop(bank, 504))
    editor.goto(f"/#/executions/{id}")
    expect(step_on(editor, "pay")).to_contain_text("1 done, 1 failed")
    expect(step_on(editor, "each").locator(".is-failed").first).to_be_visible()
    expect(step_on(editor, "after").locator(".is-pending").first).to_be_visible()
    press(editor, "Resolve…")
    expect(editor.get_by_role("dialog", name="Resolve pay[1]")).to_contain_text(f"{id}:pay:1")
    say_it_took_effect(editor)
    press(editor, "Resolve")
    expect(status(editor)).to_have_text("completed")
    expect(step_on(editor, "pay")).to_contain_text("3 done")
    expect(fact(editor, "Steps")).not_to_contain_text("skipped")
    assert (client.get(id).final_output, sent(bank)) == (99, [1, 504, 3])


def test_a_failed_item_is_skipped(editor, client, bank):
    id = ended(client, loop(bank, 402))
    editor.goto(f"/#/executions/{id}?step=pay")
    press(editor, "Skip…")
    editor.get_by_role("dialog", name="Skip pay[1]").get_by_role("textbox").fill('{"receipt": 0}')
    press(editor, "Skip step")
    expect(step_on(editor, "pay")).to_contain_text("2 done, 1 skipped")
    expect(status(editor)).to_have_text("completed")
    assert (client.get(id).final_output, sent(bank)) == (0, [1, 402, 3])


@pytest.mark.parametrize("verb", ["Resolve", "Skip"])
def test_an_in_doubt_call_is_resolved_or_skipped(editor, client, bank, verb):
    deploy(client, CODE, module="posts")
    id = ended(client, workflow_id="three_posts", inputs={"url": bank.url("pay")})
    [write] = client.why(id)["writes"]
    editor.goto(f"/#/executions/{id}?step={write['step']}")
    press(editor.get_by_role("complementary"), f"{verb}…")
    if verb == "Resolve":
        say_it_took_effect(editor)
        press(editor, "Resolve")
    else:
        editor.get_by_role("dialog").get_by_role("textbox").fill('{"receipt": 99}')
        press(editor, "Skip step")
    expect(status(editor)).to_have_text("completed")
    assert (client.get(id).final_output[1], sent(bank)) == (99, [1, 504, 3])


def test_a_bulk_retry_resends_an_in_doubt_write_only_if_told_to(editor, client, bank):
    declined, in_doubt = (ended(client, flow(pay(bank, n)), tags={"batch": "retry"}) for n in (402, 504))
    dialog = editor.get_by_role("dialog")
    editor.evaluate(axe.Axe().axe_script)
    select_all(editor, "tag=batch:retry&status=failed", 2)
    expect(editor.get_by_role("button", name="Redrive dead letters")).to_be_disabled()
    press(editor, "Retry 2…")
    expect(dialog).to_contain_text(f"pay is in doubt: {in_doubt}:pay")
    expect(dialog).to_contain_text("Check the other system first")
    check_page(editor, "dialog")
    press(dialog, "Retry 1 execution")
    expect(editor.locator(".messages")).to_contain_text("1 execution retried")
    assert (client.wait(declined).status, client.get(in_doubt).status) == ("completed", "failed")
    select_all(editor, "tag=batch:retry&status=failed", 1)
    press(editor, "Retry 1…")
    expect(dialog.get_by_role("button", name="Retry 0 executions")).to_be_disabled()
    dialog.get_by_label("Send the in-doubt writes").check()
    press(dialog, "Retry 1 execution")
    expect(editor.get_by_text("No executions match")).to_be_visible()
    assert client.wait(in_doubt).status == "completed"
    assert (sent(bank), bank.effects("pay")) == ([402, 504, 402, 504], {402: 1, 504: 1})


def test_a_bulk_resolve_or_fork_acts_on_the_executions_of_one_step(editor, client, bank):
    tags = {"batch": "resolve"}
    paid = [ended(client, flow(pay(bank, 504, name)), tags=tags) for name in "ab"]
    other = ended(client, flow(pay(bank, 504, "c") | {"id": "refund"}), tags=tags)
    dialog = editor.get_by_role("dialog")
    select_all(editor, "tag=batch:resolve&status=failed", 3)
    press(editor, "Resolve 3…")
    expect(dialog.get_by_role("listitem")).to_have_count(2)
    say_it_took_effect(editor)
    press(dialog, "Resolve 2 executions")
    expect(editor.locator(".messages")).to_contain_text("2 executions resolved")
    assert [client.wait(id).final_output for id in paid] == [{"receipt": 99}] * 2
    select_all(editor, "tag=batch:resolve&status=failed", 1)
    press(editor, "Fork 1…")
    press(dialog, "Fork 1 execution")
    consent = editor.get_by_role("dialog", name="Confirm this action")
    expect(consent).to_contain_text(f"Execution {other[-10:]}: the fork would repeat these writes")
    assert len(bank.attempts) == 3
    press(consent, "Continue anyway")
    expect(editor.locator(".messages")).to_contain_text("1 execution forked")
    eventually(lambda: len(bank.attempts) == 4, what="the fork's request")


def test_a_bulk_cancel_asks_first_and_ignores_a_click_that_was_meant_for_something_else(editor, client):
    id = client.start(flow(step("waits", "wait_signal", name="go")), tags={"batch": "cancel"}).id
    select_all(editor, "tag=batch:cancel", 1)
    editor.clock.install()
    editor.clock.pause_at(editor.evaluate("Date.now() / 1000") + 60)
    press(editor, "Cancel 1…")
    confirm = editor.get_by_role("button", name="Cancel 1 execution")
    confirm.click(force=True)
    editor.clock.resume()
    expect(confirm).to_be_enabled()
    assert client.get(id).status == "waiting"
    confirm.click()
    assert client.wait(id, timeout_s=30).status == "cancelled"


def test_a_double_click_redrives_a_dead_letter_once(editor, client, bank):
    id = client.start(flow(pay(bank, 402, beside={"policy": {"on_exhausted": "dead_letter"}}))).id
    [letter] = eventually(lambda: client.dead_letters.list(execution=id)[0], what="a dead letter")
    requests = []
    editor.on("request", lambda request: request.url.endswith("/redrive") and requests.append(request))
    editor.goto(f"/#/dead-letters?letter={letter.id}")
    expect(editor.get_by_role("button", name="Redrive", exact=True)).to_be_enabled()
    editor.get_by_role("button", name="Redrive", exact=True).dblclick()
    expect(editor.locator(".messages > div")).to_have_text(["Dead letter redriven"])
    assert (client.wait(id).status, len(requests)) == ("completed", 1)
