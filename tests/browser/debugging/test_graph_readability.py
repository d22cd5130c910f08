"""Measures the text of a graph of 12 steps on the screen, in a window that is 1280 pixels wide."""

from __future__ import annotations

from itertools import pairwise

import pytest
from playwright.sync_api import Page, expect

from tests.browser.conftest import Scene
from tests.support.rigs.classified_data import flow, step
from tests.waiting import eventually

pytestmark = pytest.mark.shard("console-insights")

NAME_PIXELS_MIN = 11
NAMES = [
    "load_order",
    "check_stock",
    "reserve_items",
    "price_items",
    "add_shipping",
    "add_tax",
    "charge_card",
    "write_invoice",
    "notify_store",
    "book_courier",
    "send_receipt",
    "close_order",
]
STEPS = [step(name, "expression", expression="1") for name in NAMES]
CHAIN = flow(*STEPS, edges=" ".join(map(">".join, pairwise(NAMES))))
BRANCHED = flow(
    *STEPS[:1],
    step("check_stock", "condition", condition="true"),
    STEPS[2],
    step("price_items", "for_each", items=[1, 2]),
    *STEPS[4:],
    edges="""load_order>check_stock check_stock.true>reserve_items check_stock.false>notify_store
    reserve_items>price_items price_items.item>add_shipping add_shipping>add_tax price_items.done>charge_card
    charge_card>write_invoice charge_card>book_courier write_invoice>send_receipt book_courier>send_receipt
    send_receipt>close_order""",
)
ONE_ROW = CHAIN | {"nodes": [each | {"position": {"x": 260 * at, "y": 0}} for at, each in enumerate(STEPS)]}
WORKFLOWS = {"chain": CHAIN, "branched": BRANCHED, "one-row": ONE_ROW}
UNREADABLE = """(least) => {
    const canvas = document.querySelector(".react-flow").getBoundingClientRect()
    return [...document.querySelectorAll(".react-flow__node .step b")].flatMap((name) => {
        const box = name.closest(".step").getBoundingClientRect()
        const pixels = parseFloat(getComputedStyle(name).fontSize) * box.width / name.closest(".step").offsetWidth
        const isInside = box.left >= canvas.left && box.right <= canvas.right
            && box.top >= canvas.top && box.bottom <= canvas.bottom
        const isWhole = name.scrollWidth <= name.clientWidth
        return pixels >= least && isInside && isWhole ? [] : [{ name: name.textContent, pixels, isInside, isWhole }]
    })
}"""


@pytest.mark.parametrize("name", WORKFLOWS)
def test_twelve_steps_are_readable_without_zooming(editor: Page, studio: Scene, name: str) -> None:
    workflow = WORKFLOWS[name]
    page, id = editor, f"readable-{name}"
    page.set_viewport_size({"width": 1280, "height": 800})
    with studio.cluster.client() as client:
        client.register_workflow(workflow, workflow_id=id)
        execution = client.run(workflow_id=id).id
    # The editor never moves steps that the user has placed.
    for place in [
        f"executions/{execution}",
        f"workflows/{id}",
        *[f"editor/{id}"] * (workflow is not ONE_ROW),
    ]:
        page.goto(f"/#/{place}")
        page.reload()
        expect(page.locator(".react-flow__node")).to_have_count(12)
        eventually(lambda: not page.evaluate(UNREADABLE, NAME_PIXELS_MIN), what=f"readable steps on {place}")
