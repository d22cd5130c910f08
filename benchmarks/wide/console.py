"""Measures the CPU time of opening pages of the console, in the browser and the node together.

The area has no rows if Chromium is not installed. The baseline is the list of secrets, which is empty.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from functools import partial
from typing import Final

from playwright.async_api import Page, async_playwright

from benchmarks.wide.measured_node import MeasuredNode, cpu_s, measured_node
from benchmarks.wide.row import Row
from benchmarks.wide.shapes import ADD, fan, items, loop, sums
from tests.browser.conftest import ARGUMENTS, CHROMIUM, login
from thaiyyal import Start

_STEP: Final = '.react-flow__node[data-id="s0"]'
_IDLE: Final = "new Promise((done) => requestAnimationFrame(() => requestIdleCallback(done)))"


async def _open(page: Page, route: str, selector: str) -> None:
    """Load a page afresh, and wait until it shows an element and the browser is idle."""
    await page.evaluate("(route) => history.replaceState(null, '', `#/${route}`)", route)
    await page.reload()
    await page.locator(selector).first.wait_for(state="attached")
    await page.wait_for_load_state("load")
    for _ in range(3):
        await page.evaluate(_IDLE)


async def _pages(node: MeasuredNode, scale: int) -> dict[str, tuple[str, str]]:
    """Create the data for a scale of 1 or 10, and return the route and a selector for each case."""
    steps = 50 * scale
    await node.client.register_workflow(sums(steps), workflow_id=f"long{scale}")
    await node.client.register_workflow(fan(ADD, steps), workflow_id=f"wide{scale}")
    looped, long = await node.run(loop(ADD), items(1_000 * scale)), await node.run(f"long{scale}")
    await node.client.batch([Start(sums(2))] * (200 * scale), wait_s=60)
    return {
        "Execution with 10,000 loop items": (f"executions/{looped}", _STEP),
        "Execution with 500 steps": (f"executions/{long}", _STEP),
        "Editor with a chain of 500 steps": (f"editor/long{scale}", _STEP),
        "Editor with 500 parallel steps": (f"editor/wide{scale}", _STEP),
        "List of 2,000 executions": ("executions", '[aria-rowindex="2"]'),
    }


async def rows() -> AsyncIterator[Row]:
    if CHROMIUM is None:
        print("The console is not measured: install Chromium.", file=sys.stderr)
        return
    async with measured_node() as node, async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=CHROMIUM, args=ARGUMENTS)
        page = await browser.new_page(viewport={"width": 1400, "height": 900})
        page.set_default_timeout(120_000)
        await page.goto(await asyncio.to_thread(login, f"http://{node.address}"))
        await page.get_by_role("button", name="Continue", exact=True).click()
        await page.get_by_role("navigation").first.wait_for()
        empty_s = await cpu_s(partial(_open, page, "secrets", "main h1"))
        times: dict[str, list[float]] = {}
        for scale in (1, 10):
            for case, (route, selector) in (await _pages(node, scale)).items():
                await _open(page, "secrets", "main h1")
                times.setdefault(case, []).append(await cpu_s(partial(_open, page, route, selector), 1))
        await browser.close()
    for case, (tenth_s, seconds) in times.items():
        yield Row(case, "Console", seconds, "Empty page", empty_s, None, tenth_s)
