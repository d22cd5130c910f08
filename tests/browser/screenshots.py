"""Takes the screenshots for docs/guides/console.md: every page, light and dark, on a cluster with demo data.

    python -m tests.browser.screenshots [docs/assets/console [cost|moment|suggestions|templates]]   # one page only

The screenshots are documentation, not a test. Look at each one before you commit it.
"""

from __future__ import annotations

import base64
import os
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from playwright.sync_api import Page, sync_playwright

from node.identity.master_keys import new_key_text
from tests.browser.conftest import CHROMIUM, WAIT_MS, login
from tests.browser.support import suggestion_scene
from tests.browser.support.approval_scene import start_approval
from tests.browser.support.cost_scene import (
    PRICES,
    create_tight_budget,
    node_with_cost_history,
    run_oversized_workflow,
)
from tests.browser.support.login_link import log_in
from tests.browser.support.postgres_scene import shop
from tests.browser.support.scene import (
    CUSTOMER,
    OPTIONS,
    create_schedules,
    fill,
    refund,
    release,
    set_up_access,
    simulate_orders,
)
from tests.browser.support.time_travel_scene import event_of, place_order
from tests.support.nodes.cluster_process import running_cluster
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually

SIZE = {"width": 1360, "height": 820}
DAYS = 100  # takes a few minutes, so that the charts of the last hour have data
QUALITY = 82
PAGES = {
    "executions": "executions",
    "execution": "executions/{done}",
    "stuck": "executions/{breaker}?step=carrier",
    "workflow": "workflows/checkout?against=1",
    "release": "workflows/invoice",
    "workflows": "workflows",
    "editor": "editor/checkout?execution={done}",
    "examples": "editor?draft=new",
    "schedules": "schedules",
    "schedule": "schedules/daily-report",
    "schedule-form": "schedules/daily-report?edit=1",
    "trigger": "schedules/new-orders",
    "package": "packages/thaiyyal-postgres",
    "connection": "connections/shop",
    "time": "analytics?workflow=checkout&last=1h",
    "paths": "analytics?tab=paths&workflow=checkout",
    "queues": "queues",
    "dead-letters": "dead-letters?letter=dl-2",
    "cluster": "cluster",
    "masks": "executions/{refund}?step=order",
    "people": "people",
    "access": "access?tab=roles",
    "audit": "audit",
    "api": "api",
    "decisions": "decisions",  # this page and the following are shown as an approver
    "request": "decisions/{request}",
    "question": "{question}",
}
COST_PAGES = {  # each page's query, and the text that loads last
    "cost": ("last=7d", "Share"),
    "budgets": ("tab=budgets", "Spent"),
    "sizes": ("tab=sizes", "Nodes of class"),
}


def take_screenshot(page: Page, path: Path) -> None:
    """Save a screenshot as WebP, which is a third of the size of PNG here and works in every browser."""
    session = page.context.new_cdp_session(page)
    picture = session.send("Page.captureScreenshot", {"format": "webp", "quality": QUALITY})
    path.write_bytes(base64.b64decode(picture["data"]))


def master_key(folder: Path) -> tuple[str, str]:
    """Create a master key file and return the node option for it."""
    (folder / "master.key").write_text(new_key_text(os.urandom(32)))
    return "--master-key-file", str(folder / "master.key")


def main() -> None:
    folder = Path(sys.argv[1] if len(sys.argv) > 1 else "docs/assets/console")
    folder.mkdir(parents=True, exist_ok=True)
    makers = {
        "shop": capture_shop,
        "cost": capture_cost,
        "moment": capture_time_travel,
        "templates": capture_templates,
        "suggestions": capture_suggestions,
    }
    for name in sys.argv[2:] or makers:
        makers[name](folder)


def capture_templates(folder: Path) -> None:
    """Capture the gallery in the light theme and a test run in the dark theme."""
    with (
        tempfile.TemporaryDirectory() as data,
        running_cluster(Path(data), voters=1) as cluster,
        sync_playwright() as running,
    ):
        address = cluster.leader().address
        browser = running.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        page = browser.new_page(base_url=address, viewport=SIZE, device_scale_factor=1.5)
        page.set_default_timeout(WAIT_MS)
        log_in(page, login(address))
        page.get_by_role("link", name="Templates").click()
        page.locator(".template-card").first.wait_for()
        take_screenshot(page, folder / "templates-light.webp")
        page.emulate_media(color_scheme="dark")
        page.goto("/#/templates/built-in/orders-to-sheet")
        page.get_by_role("button", name="Try it").click()
        page.get_by_text("As the sample expects").wait_for()
        page.locator('.react-flow__node[data-id="read"]').click()
        page.wait_for_timeout(1000)
        take_screenshot(page, folder / "template-dark.webp")
        browser.close()


def capture_suggestions(folder: Path) -> None:
    """Capture a suggestion to shorten a timeout (light) and the effect of an earlier suggestion (dark)."""

    def orders(count: int) -> list[dict[str, Any]]:
        return [
            {"quote_s": 60 if at % 50 == 7 else 0.05, "notify": "bad_address" if at % 4 == 1 else ""}
            | {"stock": "unknown_item" if at % 10 == 2 else "", "stock_s": 0.2, "notify_s": 0.02}
            for at in range(count)
        ]

    with (
        tempfile.TemporaryDirectory() as data,
        running_cluster(Path(data), voters=1, options=suggestion_scene.OPTIONS) as cluster,
        cluster.client() as client,
        sync_playwright() as running,
    ):
        client.register_workflow(suggestion_scene.order(), workflow_id="order")
        suggestion_scene.start(client, "order", orders(400))
        suggestion_scene.wait_for_rows(client, 400)
        found = client.optimizing.look("order")["suggestions"]
        numbers = {each["title"].split()[-1].strip("`"): each["number"] for each in found}
        browser = running.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        address = cluster.leader().address
        page = browser.new_page(base_url=address, viewport=SIZE, device_scale_factor=1.5)
        page.set_default_timeout(WAIT_MS)
        log_in(page, login(address))
        page.locator("main h1").wait_for()
        timeout = next(each["number"] for each in found if each["kind"] == "timeouts")
        page.goto(f"/#/workflows/order?tab=suggestions&suggestion={timeout}")
        page.locator(".react-flow__node").first.wait_for()
        page.wait_for_timeout(1000)
        take_screenshot(page, folder / "suggestions-light.webp")

        client.optimizing.decline(
            "order", numbers["unknown_item"], reason="the catalogue is often a minute late"
        )
        client.optimizing.try_out("order", [numbers["bad_address"]], steps=[50, 100], every_s=5)

        def is_over() -> bool:
            suggestion_scene.start(client, "order", orders(5))
            return client.optimizing.suggestions("order")["trying"] is None

        eventually(is_over, timeout_s=300, what="the end of the release")
        page.emulate_media(color_scheme="dark")
        page.goto("/#/workflows/order?tab=suggestions")
        page.wait_for_timeout(3000)
        page.get_by_role("region", name="Earlier suggestions").scroll_into_view_if_needed()
        take_screenshot(page, folder / "suggestions-dark.webp")
        browser.close()


def capture_time_travel(folder: Path) -> None:
    """Capture a wrong value in a loop, and its lineage."""
    with (
        tempfile.TemporaryDirectory() as data,
        ledger() as sink,
        running_cluster(Path(data), voters=1, options=("--allow-http", "--allow-localhost")) as cluster,
        cluster.client() as client,
        sync_playwright() as running,
    ):
        id, address = place_order(client, sink.url("charges")), cluster.leader().address
        seq = event_of(client, id, "step_completed", "discount", 2)
        browser = running.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        for theme in ("light", "dark"):
            page = browser.new_page(
                base_url=address, viewport=SIZE, color_scheme=theme, device_scale_factor=1.5
            )
            page.set_default_timeout(WAIT_MS)
            log_in(page, login(address))
            page.locator("main h1").wait_for()
            page.goto(f"/#/executions/{id}?at={seq}&step=discount")
            page.get_by_title("Origin of node.discount.total").click()
            page.get_by_role("region", name="Origin").get_by_role("link").first.wait_for()
            page.wait_for_timeout(1000)
            take_screenshot(page, folder / f"moment-{theme}.webp")
        browser.close()


def capture_cost(folder: Path) -> None:
    """Capture the cost pages on a separate node that has a week of usage."""
    with (
        tempfile.TemporaryDirectory() as data,
        node_with_cost_history(Path(data), days_before=6) as served,
        sync_playwright() as running,
    ):
        run_oversized_workflow(served)
        served.request("PUT", "/v1/cost/prices", PRICES)
        create_tight_budget(served, "shop:month")
        served.request("PUT", "/v1/cost/budgets/default:month", {"amount": "1000", "warn": 0.8})
        served.request("PUT", "/v1/cost/budgets/default:day:summarise", {"amount": "5", "except_priority": 9})
        served.request("POST", "/v1/executions", {"workflow_id": "summarise"})
        browser = running.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        for theme in ("light", "dark"):
            page = browser.new_page(
                base_url=served.address, viewport=SIZE, color_scheme=theme, device_scale_factor=1.5
            )
            page.set_default_timeout(WAIT_MS)
            log_in(page, login(served.address))
            page.locator("main h1").wait_for()
            for name, (query, last) in COST_PAGES.items():
                page.goto(f"/#/cost?{query}")
                page.get_by_text(last).first.wait_for()
                page.wait_for_timeout(1000)
                take_screenshot(page, folder / f"{name}-{theme}.webp")
        browser.close()


def capture_shop(folder: Path) -> None:
    """Capture all remaining pages, using the demo shop."""
    with (
        tempfile.TemporaryDirectory() as data,
        ledger() as sink,
        running_cluster(
            Path(data), voters=3, workers=1, options=(*OPTIONS, *master_key(Path(data)))
        ) as cluster,
        cluster.client() as client,
        shop(client, Path(data)) as order,
    ):
        sink.behave = lambda _: Behaviour(status=503)
        ids = {code: execution.id for code, execution in fill(client, sink.url("parcels")).items()}
        create_schedules(client)
        release(client)
        ids["refund"] = refund(client, cluster.leader().address)
        for day in range(DAYS):
            ids["done"] = simulate_orders(client, day)
            order()
            time.sleep(1)
        asking = start_approval(client, approvers=["ann"])
        ids["question"] = asking.page
        ids["request"], asked = set_up_access(client, cluster.leader().address)
        with sync_playwright() as running:
            browser = running.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
            for theme in ("light", "dark"):
                page = browser.new_page(
                    base_url=cluster.leader().address,
                    viewport=SIZE,
                    color_scheme=theme,
                    device_scale_factor=1.5,
                )
                page.set_default_timeout(WAIT_MS)
                log_in(page, login(cluster.leader().address))
                for name, place in PAGES.items():
                    if name == "decisions":
                        page.goto("about:blank")
                        log_in(page, f"/#/login?token={asked}")
                        page.locator(".who", has_text="ann").wait_for()
                    page.goto("about:blank")
                    page.goto(f"/#/{place.format(**ids)}")
                    page.locator("main h1").first.wait_for()
                    # wait for graph layout; with open streams the network is never idle
                    page.wait_for_timeout(2500)
                    if name == "editor":
                        page.locator(".react-flow__node").nth(1).click()
                        page.wait_for_timeout(3000)
                    if name == "connection":
                        page.get_by_role("button", name="Test").click()
                        page.get_by_text("Works").first.wait_for()
                    if name == "api":
                        page.get_by_role("button", name="Run").click()
                        page.get_by_role("region", name="the answer").wait_for()
                    if name == "people":
                        page.get_by_label("Find a person").fill(CUSTOMER)
                        page.keyboard.press("Enter")
                        page.get_by_text("Who has read it").click()
                        page.get_by_text("ticket 4711").wait_for()
                    take_screenshot(page, folder / f"{name}-{theme}.webp")
                page.goto(asking.link)
                page.wait_for_load_state("networkidle")
                take_screenshot(page, folder / f"link-{theme}.webp")
            browser.close()


if __name__ == "__main__":
    main()
