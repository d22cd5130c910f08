"""Tests that the execution page stays true: after a retry, in comparisons, in the code view and in fork previews."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.browser.conftest import Scene
from tests.browser.support.editor_actions import press
from tests.browser.support.page_checks import check_page, fact
from tests.support.code_packages import deploy
from tests.support.rigs.classified_data import flow, step
from tests.support.servers.ledger import Behaviour, Ledger, ledger
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("console-insights")

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")

CODE = """\
from asyncio import gather
from thaiyyal import step_type, workflow

@step_type("quote", effect="read")
async def quote(item: str) -> int:
    return len(item)

@workflow
async def basket(ctx, items: list[str]):
    quotes = await gather(*(ctx.call(quote, item=item) for item in items))
    bag = await ctx.call(quote, item="bag")
    box = await ctx.call(quote, item="box")
    return "done"

@workflow
async def posts(ctx, url: str):
    once = ctx.with_policy(retry={"max_attempts": 1})
    await once.call("http", method="POST", url=url + "1")
    await once.call("http", method="POST", url=url + "2")
    receipt = "paid"
    print("the second call has succeeded")
    await once.call("http", method="POST", url=url + "3")
"""
ONCE = {"policy": {"retry": {"max_attempts": 1}}}


@pytest.fixture(scope="module")
def client(studio: Scene) -> Iterator[SyncClient]:
    with studio.cluster.client() as connected:
        deploy(connected, CODE, module="baskets")
        yield connected


@pytest.fixture
def bank() -> Iterator[Ledger]:
    with ledger() as counting:
        yield counting


def fail_second_post(client: SyncClient, bank: Ledger, status: int) -> str:
    bank.behave = lambda _: Behaviour(status=status if bank.of("pay1") else 200)
    id = client.wait(client.start(workflow_id="posts", inputs={"url": bank.url("pay")}).id, timeout_s=30).id
    bank.behave = lambda _: Behaviour()
    return id


def tab(page: Page, name: str) -> Locator:
    page.get_by_role("tab", name=name).click()
    return page.get_by_role("tabpanel", name=name)


def slider(page: Page) -> Locator:
    return page.get_by_role("group", name="Time travel")


def open_failed(page: Page, client: SyncClient, id: str, query: str = "") -> None:
    """Open a failed execution, and wait until the page has found that its history has no further events.

    The page will not see the execution running again, as if that were too quick.
    """
    with page.expect_response(re.compile(rf"/history\?.*after={len(client.history(id))}$")):
        page.goto(f"/#/executions/{id}{query}")
    expect(slider(page)).to_contain_text("execution failed")

    def when_ended(route):
        while (response := route.fetch()).json()["finished_at"] is None:
            client.wait(id, timeout_s=30)
        route.fulfill(response=response)

    page.route(f"**/v1/executions/{id}?steps=1", when_ended)


@pytest.mark.parametrize(("by", "name"), [("page", "Variables"), ("api", "Logs"), ("api", "History")])
def test_every_view_shows_the_events_of_a_quick_retry(
    editor: Page, client: SyncClient, bank: Ledger, by: str, name: str
) -> None:
    page, id = editor, fail_second_post(client, bank, 402)
    open_failed(page, client, id)
    shown = {"Variables": "receipt", "Logs": "the second call has succeeded", "History": "execution retried"}
    expect(tab(page, name)).not_to_contain_text(shown[name])
    if by == "page":
        press(page, "Retry")
        press(page.get_by_role("dialog"), "Retry")
    else:
        client.retry(id)
    expect(page.locator(".top .status")).to_have_text("completed")
    count = len(client.history(id))
    expect(slider(page)).to_contain_text(re.compile(f"{count}/{count} .* execution completed"))
    if name == "History":
        page.get_by_label("Search history").fill("retried")
    expect(page.get_by_role("tabpanel")).to_contain_text(shown[name])
    expect(tab(page, "Timeline").get_by_role("listitem")).to_have_count(3)
    expect(page.locator(".step.is-completed")).to_have_count(3)
    page.unroute_all(behavior="ignoreErrors")


def test_the_history_shows_a_write_that_someone_else_resolves(
    editor: Page, client: SyncClient, bank: Ledger
) -> None:
    bank.behave = lambda _: Behaviour(status=504)
    payment = flow(step("pay", "http", ONCE, method="POST", url=bank.url("pay")))
    page, id = editor, client.wait(client.start(payment).id, timeout_s=30).id
    open_failed(page, client, id, "?tab=history&step=pay")
    client.skip(id, "pay", value={"receipt": "by hand"})
    expect(slider(page)).to_contain_text("execution completed")
    expect(page.get_by_role("tabpanel")).to_contain_text("execution completed")
    expect(page.get_by_role("region", name="output")).to_contain_text("by hand")
    page.unroute_all(behavior="ignoreErrors")


def differences(page: Page, id: str, other: str) -> Locator:
    page.goto(f"/#/executions/{id}?tab=compare&with={other}")
    return page.locator(".compare tbody tr")


def test_compare_shows_the_calls_that_differ(editor: Page, client: SyncClient) -> None:
    one, same, other, longer = (
        client.run(workflow_id="basket", inputs={"items": items}).id
        for items in (["tea", "milk"], ["tea", "milk"], ["tea", "honey"], ["tee", "milk", "bag", "box"])
    )
    expect(differences(editor, one, other)).to_have_text([re.compile(r"quote\[1\] result.* 4 .* 5")])
    expect(differences(editor, one, longer)).to_have_text(
        [re.compile(r"quote\[0\] arguments.item.*tea.*tee"), *[re.compile("not started")] * 2]
    )
    differences(editor, one, same)
    expect(editor.get_by_text("All steps have the same status and result")).to_be_visible()


def test_compare_shows_the_items_that_differ_in_nested_loops(editor: Page, client: SyncClient) -> None:
    nested = flow(
        step("rows", "for_each", items="{{ inputs.rows }}"),
        step("cells", "for_each", items="{{ item }}"),
        step("double", "expression", expression="{total: item * 2}"),
        step("check", "expression", expression="input.total > 0"),
        edges="rows.item>cells cells.item>double double>check",
    )
    one, other = (client.run(nested, inputs={"rows": [[1, 2], [3, last]]}).id for last in (4, 50))
    expect(differences(editor, one, other)).to_have_text(
        [re.compile(r"double\[1\.1\] result.total.* 8 .* 100")]
    )
    editor.evaluate(axe.Axe().axe_script)
    check_page(editor)


@pytest.mark.parametrize("is_fork", [False, True])
def test_a_call_stays_selected_and_the_marked_line_agrees_with_the_variables(
    editor: Page, client: SyncClient, is_fork: bool
) -> None:
    page, id = editor, client.run(workflow_id="basket", inputs={"items": ["tea", "cup", "pot"]}).id
    if is_fork:
        id = client.wait(client.fork(id, "quote", path=[4]).id, timeout_s=30).id
    page.goto(f"/#/executions/{id}?at=1&step=quote&round=0&tab=variables")
    marked = page.get_by_role("region", name="Source").locator("li.current")
    for at in range(1, len(client.history(id))):
        expect(slider(page)).to_contain_text(re.compile(rf"(?<!\d){at}/"))
        stack = client.stack(id, at)
        lines = [f"baskets.py:{task.frames[0].line}" for task in stack.tasks[:1] if not stack.outcome]
        expect(marked).to_have_count(len(lines))
        for line in lines:
            expect(marked).to_have_attribute("data-line", line)
            expect(page.get_by_role("tabpanel")).to_contain_text(f"{line}, at event {at}")
        expect(page.get_by_role("complementary").get_by_role("heading", level=2)).to_have_text("quote[0]")
        press(page, "Next event")


def test_a_code_workflow_is_forked_from_a_call_with_a_true_preview(
    editor: Page, client: SyncClient, bank: Ledger
) -> None:
    page, id = editor, fail_second_post(client, bank, 504)
    page.goto(f"/#/executions/{id}")
    start, preview = page.get_by_label("Fork from"), page.get_by_role("region", name="Fork preview")
    for button, selected in (("Fork from here…", "execution failed"), ("Fork…", "Call http[1]")):
        page.keyboard.press("Escape")
        press(page, button)
        expect(start.locator(":checked")).to_contain_text(selected)
        expect(start.locator("option")).to_contain_text(["Event", "The start", "http[0]", "http[1]"])
        expect(preview).to_contain_text(re.compile(r"Steps to run: 2http\[1\].*http may run"))
    press(page, "Override a result")
    page.get_by_role("dialog").get_by_label("Step", exact=True).fill("http[1]")
    page.get_by_role("textbox", name="Result").fill("{}")
    expect(preview).to_contain_text("Steps to run: 1http may run")
    press(page, "Fork")
    expect(fact(page, "Forked from")).to_be_visible()
    expect(page.locator(".top .status")).to_have_text("completed")
    assert [each.name for each in bank.attempts] == ["pay1", "pay2", "pay3"]


def test_a_fork_warns_that_earlier_steps_used_the_old_input(editor: Page, client: SyncClient) -> None:
    total = step("total", "expression", expression="inputs.amount * 2")
    pause, last = (
        step("pause", "delay", duration="1ms"),
        step("last", "expression", expression="node.total + 1"),
    )
    workflow = flow(total, pause, last, edges="total>pause pause>last")
    page, id = editor, client.run(workflow, inputs={"amount": 1}).id
    page.goto(f"/#/executions/{id}?step=last")
    press(page, "Fork from this step…")
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("textbox", name="Inputs").fill(json.dumps({"amount": 5}))
    warning = dialog.get_by_text("used the old value of inputs.amount, and do not run again: total.")
    expect(warning).to_be_visible()
    page.evaluate(axe.Axe().axe_script)
    check_page(page, "dialog")
    dialog.get_by_label("Fork from").select_option(label="Step total")
    expect(warning).to_have_count(0)


def test_a_step_no_longer_waits_for_its_failed_child(editor: Page, client: SyncClient) -> None:
    client.register_workflow(flow(step("stop", "fail", message="no stock")), workflow_id="failing-child")
    parent = flow(step("child", "sub_workflow", ONCE, workflow_id="failing-child"))
    editor.goto(f"/#/executions/{client.wait(client.start(parent).id, timeout_s=30).id}?step=child")
    panel = editor.get_by_role("complementary")
    expect(panel).to_contain_text("Started execution")
    expect(panel).not_to_contain_text("Waiting for")
