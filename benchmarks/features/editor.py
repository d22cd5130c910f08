"""Measures the console's editor in Chromium, compared with an earlier release in the same run.

    python -m benchmarks.features.editor [--steps 300] [--many 2000] [--frames 120] [--release 4cf7999]

It reports the cost of a frame with 300 steps, the time to open 2,000 steps, and the size of the first page load. At 60
frames per second, the budget for a frame is 16.7 ms. On a busy machine, only the ratios to the release are meaningful.

- `page_ms`: CPU time of the page's main thread per mouse move or key press
- `browser_ms`: CPU time of all Chromium processes, which includes painting if there is no GPU
- `per_s`: frames rendered per second
"""

from __future__ import annotations

import argparse
import asyncio
import gzip
import json
import re
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path
from time import monotonic
from typing import Any, Final

from playwright.async_api import Browser, Page, async_playwright

from benchmarks.harness.load_client import post, send_request
from benchmarks.harness.node_source import release_checkout
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import machine, print_table
from thaiyyal._transport.credentials import find_local_access

ROOT: Final = Path(__file__).resolve().parents[2]
STATIC: Final = Path("node/features/console/static")
GROWTH_MAX: Final = 0.1
COUNT_FRAMES: Final = """() => {
    const next = () => { window.drawn++; window.counting = requestAnimationFrame(next) }
    window.drawn = -1
    next()
}"""
FRAMES_COUNTED: Final = "() => (cancelAnimationFrame(window.counting), window.drawn)"

Figures = dict[str, Any]


def grid_workflow(steps: int) -> dict[str, Any]:
    """Chains of fifteen steps, one below the other."""
    nodes = [
        {
            "id": f"s{n}",
            "type": "expression",
            "data": {"expression": "input + 1" if n % 15 else "1"},
            "position": {"x": n % 15 * 252, "y": n // 15 * 90},
        }
        for n in range(steps)
    ]
    edges = [{"source": f"s{n - 1}", "target": f"s{n}"} for n in range(steps) if n % 15]
    return {"language": 2, "nodes": nodes, "edges": edges}


def first_load(tree: Path) -> int:
    """Return the gzipped size of the page, its scripts and styles, and their static imports."""
    static = tree / STATIC
    files = [static / "index.html"]
    files += [static / name for name in re.findall(r'"/(assets/[^"]+\.(?:js|css))"', files[0].read_text())]
    for file in files:
        named = re.findall(r'(?:from|import)\s*["`]\./([^"`]+\.js)["`]', file.read_text())
        files += [file.parent / name for name in dict.fromkeys(named) if file.parent / name not in files]
    return sum(len(gzip.compress(file.read_bytes())) for file in files)


async def cost(page: Page, times: int, act: Callable[[int], Awaitable[None]]) -> Figures:
    """Call `act` repeatedly and return the cost per call."""
    assert page.context.browser is not None
    own = await page.context.new_cdp_session(page)
    whole = await page.context.browser.new_browser_cdp_session()
    await own.send("Performance.enable", {"timeDomain": "threadTicks"})

    async def used() -> tuple[float, float, float]:
        metrics = {one["name"]: one["value"] for one in (await own.send("Performance.getMetrics"))["metrics"]}
        processes = (await whole.send("SystemInfo.getProcessInfo"))["processInfo"]
        return metrics["TaskDuration"], sum(one["cpuTime"] for one in processes), monotonic()

    before = await used()
    await page.evaluate(COUNT_FRAMES)
    for number in range(times):
        await act(number)
    frames = await page.evaluate(FRAMES_COUNTED)
    page_s, browser_s, took_s = (end - begin for begin, end in zip(before, await used(), strict=True))
    await own.detach()
    await whole.detach()
    return {
        "page_ms": round(page_s * 1000 / times, 1),
        "browser_ms": round(browser_s * 1000 / times, 1),
        "per_s": round(frames / took_s),
    }


async def measure_drag(page: Page, x: float, y: float, frames: int) -> Figures:
    await page.mouse.move(x, y)
    await page.mouse.down()
    await page.mouse.move(x + 6, y + 6, steps=3)
    await asyncio.sleep(1)  # let the selection render first
    figures = await cost(page, frames, lambda n: page.mouse.move(x + 8 + abs(n % 40 - 20) * 3, y + 8))
    await page.mouse.move(x, y)
    await page.mouse.up()
    return figures


async def measure_editing(page: Page, step: str, frames: int) -> dict[str, Figures]:
    """Measure dragging the step, panning beside it, and typing into it."""

    async def places() -> tuple[float, float, float]:
        box = await page.locator(f'.react-flow__node[data-id="{step}"]').bounding_box()
        assert box is not None
        return box["x"] + box["width"] * 0.3, box["y"] + box["height"] / 2, box["y"] + box["height"] * 1.4

    async def key(number: int) -> None:
        await page.keyboard.type(" + 1"[number % 4])
        await asyncio.sleep(0.06)

    x, y, _ = await places()
    figures = {"drag a step": await measure_drag(page, x, y, frames)}
    await page.get_by_label("expression *").click()
    await page.keyboard.press("End")
    figures["type"] = await cost(page, frames // 8 * 4, key)
    x, _, below = await places()
    figures["pan"] = await measure_drag(page, x, below, frames)
    return figures


async def measure_opening(page: Page, node: Node, steps: int) -> Figures:
    body = json.dumps({"id": f"of-{steps}", "workflow": grid_workflow(steps)}).encode()
    status, answer = await send_request(node.host, node.port, post("/v1/workflows", body))
    assert status < 300, answer
    await page.goto("/#/executions")
    await page.get_by_role("heading", name="Executions").wait_for()

    async def act(_: int) -> None:
        await page.goto(f"/#/editor/of-{steps}")
        edges = len(grid_workflow(steps)["edges"])
        await page.wait_for_function(
            f"() => document.querySelectorAll('.react-flow__edge').length == {edges}"
        )
        await page.evaluate("() => new Promise((done) => requestAnimationFrame(() => setTimeout(done)))")

    began = monotonic()
    figures = await cost(page, 1, act)
    return {"page_ms": figures["page_ms"], "took_ms": round((monotonic() - began) * 1000)}


async def measured(browser: Browser, tree: Path, options: argparse.Namespace) -> dict[str, Figures]:
    async with running_nodes(nodes=1, data_parent=None, slots="1", tree=tree, uses_load=True) as node:
        address = f"http://{node.host}:{node.port}"
        access = find_local_access(address)
        assert access is not None
        page = await browser.new_page(base_url=address, viewport={"width": 1400, "height": 900})
        page.set_default_timeout(120_000)
        await page.goto(f"/#/login?token={access.token}")
        await page.get_by_role("button", name="Continue", exact=True).click()
        await page.get_by_role("heading", name="Executions").wait_for()
        await measure_opening(page, node, options.steps)
        await page.locator(".verdict", has_text="It runs").wait_for()
        step = f"s{options.steps // 30 * 15 + 7}"  # in the middle
        figures = {
            f"{name}, all in view": one
            for name, one in (await measure_editing(page, step, options.frames)).items()
        }
        shown = page.locator(f'.react-flow__node[data-id="{step}"]')
        await shown.hover()
        while (box := await shown.bounding_box()) and box["width"] < 160:
            await page.mouse.wheel(0, -100)
            await asyncio.sleep(0.2)
        figures |= {
            f"{name}, near": one for name, one in (await measure_editing(page, step, options.frames)).items()
        }
        figures[f"open {options.many:,} steps"] = await measure_opening(page, node, options.many)
        await page.close()
        return figures


async def main(options: argparse.Namespace) -> None:
    print_table("machine", list(machine().items()))
    with release_checkout(options.release) as release:
        before, present = first_load(release), first_load(ROOT)
        growth = f"{present / before - 1:+.1%}, of {GROWTH_MAX:+.0%} at most"
        print_table(
            "first load, gzipped bytes", [(options.release, before), ("this", present), ("growth", growth)]
        )
        async with async_playwright() as playwright:
            names = ("chromium-headless-shell", "chromium", "chromium-browser")
            chromium = next(filter(None, map(shutil.which, names)), None)
            browser = await playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
            for name, tree in (("this", ROOT), (options.release, release)):
                figures = await measured(browser, tree, options)
                print_table(f"{name}: {options.steps} steps", list(figures.items()))
            await browser.close()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--steps", type=int, default=300)
    parser.add_argument("--many", type=int, default=2000)
    parser.add_argument("--frames", type=int, default=120)
    parser.add_argument("--release", default="4cf7999")
    asyncio.run(main(parser.parse_args()))
