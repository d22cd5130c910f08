"""Tests the forms of handlers, the stream of an execution, and the repair of executions that a bug has paused."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from tests.browser.conftest import Scene
from tests.browser.support.login_link import log_in
from tests.browser.support.page_checks import check_page
from tests.support.code_packages import deploy
from tests.waiting import eventually
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("console-insights")

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")

TILL = '''
    from dataclasses import dataclass
    from decimal import Decimal
    from typing import Literal
    from thaiyyal import Rejected, workflow

    @dataclass
    class Line:
        price: Decimal
        note: str | None
        size: Literal["small", "large"] = "small"

    @workflow
    async def till(ctx) -> None:
        lines, gate = [], ""

        @ctx.query
        def receipt() -> list[str]:
            """List everything that was sold."""
            return [f"{each.size} {each.price} {each.note}" for each in lines]

        @ctx.update
        def add(line: Line) -> int:
            """Sell one item."""
            if line.price <= 0:
                raise Rejected("Nothing is free")
            lines.append(line)
            ctx.emit({"sold": line.size})
            return len(lines)

        @ctx.update(concurrent=True)
        async def pay() -> str:
            await ctx.wait_until(lambda: bool(gate))
            return gate

        @ctx.on_signal
        def paid(by: str):
            nonlocal gate
            gate = by

        await ctx.signal("end")
'''
BILLING = """
    from thaiyyal import step_type, workflow

    @step_type("collect", effect="write")
    def collect() -> dict:
        return {"paid": 1}

    @workflow
    async def billing(ctx) -> None:
        (await ctx.call(collect))["payed"]
        await ctx.signal("next")
        ctx.restart()
"""


@pytest.fixture(scope="module")
def client(studio: Scene) -> Iterator[SyncClient]:
    with studio.cluster.client() as connected:
        deploy(connected, TILL, module="tills")
        yield connected


@pytest.fixture
def till(editor: Page, client: SyncClient) -> str:
    id = client.start(workflow_id="till").id
    editor.goto(f"/#/executions/{id}?tab=handlers")
    return id


def button(within: Page | Locator, name: str) -> Locator:
    return within.get_by_role("button", name=name, exact=True)


def open_form(page: Page, name: str) -> Locator:
    button(page, name).click()
    return page.get_by_role("dialog")


def check(page: Page) -> None:
    page.evaluate(axe.Axe().axe_script)
    check_page(page, "dialog" if page.get_by_role("dialog").count() else "main")


def test_an_update_runs_once_despite_a_lost_response_and_a_double_click(
    editor: Page, client: SyncClient, till: str
) -> None:
    page, form = editor, open_form(editor, "Send add")
    form.get_by_label("price").fill("0")
    button(form, "Send").click()
    expect(form.get_by_role("alert")).to_contain_text("Nothing is free")
    check(page)

    def lose_response(route: Route) -> None:
        route.fetch()
        route.abort()

    form.get_by_label("price").fill("2.50")
    form.get_by_label("size").select_option("large")
    page.route("**/updates/add", lose_response, times=1)
    button(form, "Send").click()
    expect(form.get_by_role("alert")).to_contain_text("not responding")
    button(form, "Send").dblclick(delay=100)
    expect(form.get_by_role("region", name="result")).to_have_text("1")
    assert client.query(till, "receipt") == ["large 2.50 None"]

    button(form, "New update").click()
    button(form, "Send").click()
    expect(form.get_by_role("region", name="result")).to_have_text("2")
    button(form, "New update").click()
    form.get_by_label("Edit as JSON").check()
    form.get_by_label("line").fill('{"price": 3, "note": ""}')
    button(form, "Send").click()
    expect(form.get_by_role("region", name="result")).to_have_text("3")
    button(form, "Close").click()
    check(page)

    page.get_by_role("tab", name="Stream").click()
    values = page.get_by_role("list", name="Emitted values").get_by_role("listitem")
    expect(values).to_contain_text(["large", "large", "small"])
    client.update(till, "add", {"price": 1, "note": None})
    expect(values).to_have_count(4)
    check(page)
    page.get_by_role("tab", name="History").click()
    expect(page.get_by_role("row").filter(has_text="update accepted").first).to_contain_text("add, by author")


def test_a_pending_update_is_followed_until_it_has_its_reply(
    editor: Page, client: SyncClient, till: str
) -> None:
    form = open_form(editor, "Send pay")
    button(form, "Send").click()
    expect(form.get_by_role("status")).to_contain_text("pending")
    check(editor)
    client.signal(till, "paid", "card")
    expect(form.get_by_role("region", name="result")).to_contain_text("card")
    button(form, "Close").click()

    form = open_form(editor, "Send paid")
    form.get_by_label("by").fill("42")
    button(form, "Send").click()
    expect(form).to_have_count(0)
    assert client.update(till, "pay") == "42"


def test_only_queries_are_offered_to_a_viewer_and_after_the_end(
    editor: Page, client: SyncClient, till: str
) -> None:
    page = editor
    buttons = page.get_by_role("tabpanel", name="Handlers").get_by_role("button")
    expect(buttons).to_have_count(4)
    client.update(till, "add", {"price": 1, "note": "tea"})
    client.signal(till, "end")
    expect(buttons).to_have_count(1)
    form = open_form(page, "Run receipt")
    button(form, "Run").click()
    expect(form.get_by_role("region", name="result")).to_contain_text("small 1 tea")
    check(page)
    button(form, "Close").click()
    page.get_by_role("tab", name="Timeline").click()
    expect(page.get_by_role("list", name="Step timeline")).to_contain_text("end")
    expect(page.get_by_role("list", name="Step timeline")).not_to_contain_text("pay")
    page.goto("/#/workflows/till")
    expect(page.locator(".react-flow__node").filter(has_text="update handler")).to_have_count(2)

    viewer = page.context.new_page()
    log_in(viewer, f"/#/login?token={client.access.create_token('till-viewer', role='viewer').text}")
    viewer.get_by_role("heading", name="Executions").wait_for()
    viewer.goto(f"/#/executions/{client.start(workflow_id='till').id}?tab=handlers")
    expect(viewer.get_by_role("tabpanel", name="Handlers").get_by_role("button")).to_have_text(["Run…"])


def test_the_home_page_leads_to_the_migration_that_resumes_paused_executions(
    editor: Page, client: SyncClient
) -> None:
    page = editor
    deploy(client, BILLING, module="billings")
    ids = [client.start(workflow_id="billing").id for _ in range(2)]
    eventually(lambda: all(client.get(id).status == "paused" for id in ids), what="the pauses")
    page.goto(f"/#/executions/{ids[0]}")
    expect(page.get_by_role("status", name="Wait reasons")).to_contain_text("migrate billing --paused")
    page.goto("/#/home")
    card = page.get_by_role("region", name="Paused by a bug")
    for text in ("billing (2 executions)", "KeyError", "workflows migrate billing --paused"):
        expect(card).to_contain_text(text)
    check(page)

    def migrate(dialog: Locator) -> None:
        button(dialog, "Dry run").click()
        expect(dialog.get_by_role("status", name="Dry run")).to_contain_text("2 of 2")
        check(page)
        button(dialog, "Migrate").click()
        progress = page.get_by_role("dialog", name="Migration of billing")
        expect(progress).to_contain_text("2 of 2")
        button(progress, "Close").click()

    deploy(client, BILLING.replace("payed", "paid"), module="billings", version="2")
    card.get_by_role("link", name="Migrate…").click()
    migrate(page.get_by_role("dialog"))
    eventually(lambda: all(client.get(id).status == "waiting" for id in ids), what="the resumed executions")

    deploy(
        client, BILLING.replace('(await ctx.call(collect))["payed"]', "pass"), module="billings", version="3"
    )
    page.reload()
    page.get_by_role("button", name="Migrate").click()
    page.get_by_label("Move at the next restart").check()
    migrate(page.get_by_role("dialog"))
    client.signal(ids[0], "next")
    successor = eventually(lambda: client.get(ids[0]).restarted_as, what="the restart")
    eventually(lambda: client.get(successor).workflow_version == 3, what="the move")
    with page.expect_response("**/v1/blockers"):
        page.goto("/#/home")
    expect(page.get_by_role("region", name="Dead letters")).to_be_visible()
    expect(card).to_have_count(0)
