"""Tests the execution page, the workflow page and the editor for code workflows."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.browser.conftest import Scene
from tests.browser.support.code_scene import SHOP
from tests.browser.support.editor_actions import press
from tests.browser.support.page_checks import check_page, fact
from tests.support.code_packages import deploy
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("console-insights")

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")

OTHERS = """\
from asyncio import gather
from thaiyyal import workflow

@workflow
async def many(ctx, wide: int, long: int):
    await gather(*(ctx.call("set", values={"n": n}) for n in range(wide)))
    for n in range(long):
        await ctx.call("set", values={"n": n})
    raise ValueError("<img src=x>")
"""


@pytest.fixture(scope="module")
def client(studio: Scene) -> Iterator[SyncClient]:
    with studio.cluster.client() as connected:
        deploy(connected, "\n" + SHOP.replace("> 1000", "> 500"))
        deploy(connected, SHOP, version="2")
        deploy(connected, OTHERS, module="others")
        yield connected


def lines(page: Page, selector: str) -> Locator:
    return page.get_by_role("region", name="Source").locator(f"li{selector}")


def box(page: Page, label: str) -> Locator:
    return page.locator(".react-flow__node").filter(has_text=label)


def test_an_execution_is_started_from_the_signature_and_followed_call_by_call(
    editor: Page, client: SyncClient
) -> None:
    page = editor
    page.goto("/#/workflows/order")
    press(page, "Start…")
    page.get_by_label("order_id").fill("7")
    page.get_by_label("items").fill('["tea", "cup", "kettle"]')
    press(page, "Start")
    expect(lines(page, ".current")).to_contain_text(["ctx.approval"])
    expect(page.locator(".react-flow__edge")).to_have_count(3)  # The approval follows all three prices.
    id = fact(page, "Execution").inner_text().strip()
    client.signal(id, "approval:approval", {"approved": True})
    expect(lines(page, ".current")).to_contain_text(["asyncio.timeout", "ctx.signal"])
    expect(box(page, "delivered[6]")).to_be_in_viewport(ratio=0.9)
    expect(fact(page, "Calls")).to_have_text("7")

    box(page, "charge[4]").click()
    expect(lines(page, "[aria-current]")).to_contain_text("ctx.call(charge")
    expect(page.get_by_role("region", name="arguments")).to_contain_text("1440")
    expect(page.get_by_role("region", name="result")).to_contain_text("receipt-7")
    box(page, "delivered[6]").click()
    expect(page.get_by_role("complementary")).to_contain_text("No result yet.")
    client.signal(id, "delivered", "signed by Ann")
    expect(page.get_by_role("region", name="result")).to_contain_text("signed by Ann")
    expect(box(page, "sleep[5]").locator(".is-cancelled")).to_be_visible()
    expect(lines(page, ".current")).to_have_count(0)

    asked = next(
        each.seq for each in client.history(id) if (each.type, each.step) == ("step_waiting", "approval")
    )
    page.goto(f"/#/executions/{id}?at={asked}&tab=variables")
    expect(lines(page, ".current")).to_contain_text(["ctx.approval"])
    expect(box(page, "charge")).to_have_count(0)
    variables = page.get_by_role("region", name="variables of order")
    expect(variables).to_contain_text("prices")
    expect(variables).not_to_contain_text("receipt")
    page.evaluate(axe.Axe().axe_script)
    check_page(page)

    page.goto(f"/#/executions/{id}?step=charge")
    press(page, "Fork from this step…")
    page.get_by_role("dialog").get_by_role("button", name="Fork").last.click()
    expect(fact(page, "Forked from")).to_be_visible()
    expect(lines(page, ".current")).to_contain_text(["asyncio.timeout", "ctx.signal"])
    expect(
        box(page, "price[2]").locator(".is-completed")
    ).to_be_visible()  # The fork has inherited this call.


def test_many_calls_share_boxes_and_the_failing_line_is_marked(editor: Page, client: SyncClient) -> None:
    page, id = editor, client.start(workflow_id="many", inputs={"wide": 100, "long": 600}).id
    page.goto(f"/#/executions/{id}")
    expect(lines(page, ".failed")).to_contain_text('raise ValueError("<img src=x>")')
    expect(box(page, "[699]")).to_be_visible()
    expect(page.locator(".react-flow__node")).to_have_count(12)
    page.get_by_role("list", name="Step timeline").get_by_role("button", name="set[3]").click()
    expect(box(page, "set × 100")).to_contain_text("100 done")
    expect(lines(page, "[aria-current]")).to_contain_text("gather(*")
    page.evaluate(axe.Axe().axe_script)
    check_page(page)


def test_the_source_is_shown_and_compared_but_not_edited(editor: Page, client: SyncClient) -> None:
    page = editor
    palette = page.get_by_role("group", name="Types")
    page.get_by_label("Find a type of step").fill("workflow")
    expect(palette.get_by_role("button", name="sub workflow")).to_be_visible()
    expect(palette.get_by_role("button", name="code", exact=True)).to_have_count(0)
    page.goto("/#/workflows/order?against=1")
    expect(lines(page, "").filter(has_text="async def order")).to_be_in_viewport()
    changes = page.get_by_role("region", name="Changed lines of shop.py")
    expect(changes.locator(".after")).to_contain_text(["> 1000"])
    expect(page.get_by_role("region", name="Changes")).not_to_contain_text("location")
    page.evaluate(axe.Axe().axe_script)
    check_page(page)
    page.goto("/#/editor/order")
    expect(page.get_by_role("main")).to_contain_text("thaiyyal-node deploy")
    expect(lines(page, "")).to_have_count(len(SHOP.splitlines()))
    expect(page.get_by_role("button", name="Save")).to_have_count(0)
    check_page(page)
