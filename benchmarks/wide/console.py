"""Measures the CPU time of opening pages of the console, in the browser and the node together.

The area has no rows if Chromium is not installed. The baseline is the list of secrets, which is empty.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from functools import partial
from typing import Final

from playwright.async_api import Page, Request, Response, async_playwright

from benchmarks.wide.measured_node import MeasuredNode, cpu_s, measured_node
from benchmarks.wide.row import Row
from benchmarks.wide.shapes import ADD, fan, items, loop, sums
from tests.browser.conftest import ARGUMENTS, CHROMIUM, login
from thaiyyal import Start

_STEP: Final = '.react-flow__node[data-id="s0"]'
_IDLE: Final = "new Promise((done) => requestAnimationFrame(() => requestIdleCallback(done)))"


class _Tab:
    """A browser page that knows its unfinished requests."""

    def __init__(self, page: Page) -> None:
        self._page = page
        self._requests: set[Request] = set()
        page.on("request", lambda request: self._requests.add(request))
        page.on("requestfinished", lambda request: self._requests.discard(request))
        page.on("requestfailed", lambda request: self._requests.discard(request))
        page.on("response", self._ignore_stream)

    def _ignore_stream(self, response: Response) -> None:
        if "event-stream" in response.headers.get("content-type", ""):
            self._requests.discard(response.request)

    async def open(self, route: str, selector: str) -> None:
        """Load a page afresh, and wait until it shows an element, has all its data and is idle."""
        await self._page.evaluate("(route) => history.replaceState(null, '', `#/${route}`)", route)
        await self._page.reload(wait_until="commit")
        self._requests.clear()
        await self._page.locator(selector).first.wait_for(state="attached")
        idle_frames = 0
        while idle_frames < 3:
            await self._page.evaluate(_IDLE)
            idle_frames = 0 if self._requests else idle_frames + 1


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
        tab = _Tab(page)
        await page.goto(await asyncio.to_thread(login, f"http://{node.address}"))
        await page.get_by_role("button", name="Continue", exact=True).click()
        await page.get_by_role("navigation").first.wait_for()
        empty_s = await cpu_s(partial(tab.open, "secrets", "main h1"))
        times: dict[str, list[float]] = {}
        for scale in (1, 10):
            for case, (route, selector) in (await _pages(node, scale)).items():
                await tab.open("secrets", "main h1")
                times.setdefault(case, []).append(await cpu_s(partial(tab.open, route, selector), 1))
        await browser.close()
    for case, (tenth_s, seconds) in times.items():
        yield Row(case, "Console", seconds, "Empty page", empty_s, None, tenth_s)
