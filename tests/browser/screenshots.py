"""Takes the screenshots that the manual shows, on clusters with demo data.

    python -m tests.browser.screenshots [FOLDER [shop|cost|time-travel|suggestions|sagas|code]...]

The screenshots are documentation, not a test. Look at each one before you commit it.
"""

from __future__ import annotations

import base64
import getpass
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from playwright.sync_api import Error, Page, sync_playwright

from node.identity.master_keys import new_key_text
from tests.browser.conftest import CHROMIUM, WAIT_MS, login
from tests.browser.support import code_scene, suggestion_scene
from tests.browser.support.approval_scene import start_approval
from tests.browser.support.cost_scene import PRICES, node_with_cost_history, run_oversized_workflow
from tests.browser.support.login_link import log_in
from tests.browser.support.postgres_scene import shop
from tests.browser.support.saga_scene import book_trip
from tests.browser.support.scene import (
    CUSTOMER,
    OPTIONS,
    WEBHOOK,
    create_schedules,
    create_webhook,
    fill,
    refund,
    release,
    set_up_access,
    simulate_orders,
)
from tests.browser.support.time_travel_scene import event_of, place_order
from tests.support.code_packages import deploy
from tests.support.nodes.cluster_process import running_cluster
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually

SIZE = {"width": 1360, "height": 820}
DAYS = 100  # takes a few minutes, so that the charts of the last hour have data
QUALITY = 82
SETTLE_MS = 2000  # for graph layout; with open streams the network is never idle


class Picture(NamedTuple):
    """One screenshot. Its name ends with its theme, and its route can have placeholders for a scene's values."""

    name: str
    route: str
    prepare: Callable[[Page], object] | None = None
    is_for_approver: bool = False


class Scene(NamedTuple):
    """A running cluster with demo data, and the values for the placeholders in routes."""

    address: str
    values: dict[str, str]


def select_condition(page: Page) -> None:
    page.set_viewport_size({"width": 1600, "height": 1120})  # the graph and the step share the height
    page.locator('.react-flow__node[data-id="is_big"]').click()


def check_connection(page: Page) -> None:
    page.get_by_role("button", name="Test connection").click()
    page.get_by_text("Connected").first.wait_for()


def run_query(page: Page) -> None:
    page.get_by_role("button", name="Run", exact=True).click()
    page.get_by_role("tabpanel", name="Response").get_by_text("succeeded").wait_for()


def find_customer(page: Page) -> None:
    page.get_by_label("Data subject").fill(CUSTOMER)
    page.keyboard.press("Enter")
    page.get_by_text("Access history").click()
    page.get_by_text("ticket 4711").wait_for()


def show_lineage(page: Page) -> None:
    page.get_by_title("Lineage of node.discount.total").click()
    page.get_by_role("region", name="Lineage").get_by_role("link").first.wait_for()


SHOP_PICTURES = (
    Picture("home-light", "/#/home"),
    Picture("executions-dark", "/#/executions"),
    Picture("execution-light", "/#/executions/{done}"),
    Picture("execution-dark", "/#/executions/{done}"),
    Picture("stuck-light", "/#/executions/{breaker}?step=carrier"),
    Picture("masks-dark", "/#/executions/{refund}?step=order"),
    Picture("workflow-dark", "/#/workflows/checkout?against=1"),
    Picture("release-light", "/#/workflows/invoice"),
    Picture("editor-light", "/#/editor/checkout?execution={done}", select_condition),
    Picture("editor-dark", "/#/editor/checkout?execution={done}", select_condition),
    Picture("examples-dark", "/#/editor?draft=new"),
    Picture("templates-light", "/#/templates"),
    Picture("schedule-light", "/#/triggers/daily-report"),
    Picture("trigger-light", "/#/triggers/new-orders"),
    Picture("webhook-light", f"/#/triggers/{WEBHOOK}"),
    Picture("integrations-light", "/#/integrations"),
    Picture("integration-light", "/#/integrations/thaiyyal-postgres"),
    Picture("connection-dark", "/#/connections/shop", check_connection),
    Picture("time-light", "/#/analytics?workflow=checkout&last=1h"),
    Picture("paths-dark", "/#/analytics?tab=paths&workflow=checkout"),
    Picture("dead-letters-light", "/#/dead-letters?letter=dl-2"),
    Picture("cluster-dark", "/#/cluster"),
    Picture("privacy-light", "/#/privacy", find_customer),
    Picture("access-dark", "/#/access?tab=roles"),
    Picture("api-light", "/#/api", run_query),
    Picture("request-light", "/#/approvals/{request}", is_for_approver=True),
    Picture("approval-light", "/#/{approval}", is_for_approver=True),
    Picture("link-light", "{link}"),
)


@contextmanager
def shop_scene(data: Path) -> Iterator[Scene]:
    """Run the demo shop on four nodes."""
    (data / "master.key").write_text(new_key_text(os.urandom(32)))
    options = (*OPTIONS, "--master-key-file", str(data / "master.key"))
    with (
        ledger() as sink,
        running_cluster(data, voters=3, workers=1, options=options) as cluster,
        cluster.client() as client,
        shop(client, data) as order,
    ):
        sink.behave = lambda _: Behaviour(status=503)
        values = {code: execution.id for code, execution in fill(client, sink.url("parcels")).items()}
        create_schedules(client)
        release(client)
        values["refund"] = refund(client, cluster.leader().address)
        for day in range(DAYS):
            values["done"] = simulate_orders(client, day)
            order()
            time.sleep(1)
        address = cluster.leader().address
        create_webhook(client, address)
        approval = start_approval(client, approvers=["ann", getpass.getuser()])
        values["request"], values["approver_token"] = set_up_access(client, address)
        yield Scene(address, values | {"approval": approval.page, "link": approval.link})


@contextmanager
def cost_scene(data: Path) -> Iterator[Scene]:
    """Run a node that has a week of usage."""
    with node_with_cost_history(data, days_before=6) as served:
        run_oversized_workflow(served)
        served.request("PUT", "/v1/cost/prices", PRICES)
        yield Scene(served.address, {})


@contextmanager
def time_travel_scene(data: Path) -> Iterator[Scene]:
    """Run an order that computes a wrong value in a loop."""
    with (
        ledger() as sink,
        running_cluster(data, voters=1, options=("--allow-http", "--allow-localhost")) as cluster,
        cluster.client() as client,
    ):
        id = place_order(client, sink.url("charges"))
        seq = event_of(client, id, "step_completed", "discount", 2)
        yield Scene(cluster.leader().address, {"id": id, "seq": str(seq)})


@contextmanager
def optimizer_scene(data: Path) -> Iterator[Scene]:
    """Run enough orders for the optimizer to suggest a shorter timeout."""
    orders = [
        {"quote_s": 60 if at % 50 == 7 else 0.05, "notify": "bad_address" if at % 4 == 1 else ""}
        | {"stock": "unknown_item" if at % 10 == 2 else "", "stock_s": 0.2, "notify_s": 0.02}
        for at in range(400)
    ]
    with (
        running_cluster(data, voters=1, options=suggestion_scene.OPTIONS) as cluster,
        cluster.client() as client,
    ):
        client.register_workflow(suggestion_scene.order(), workflow_id="order")
        suggestion_scene.start(client, "order", orders)
        suggestion_scene.wait_for_rows(client, len(orders))
        found = client.optimizer.analyze("order")["suggestions"]
        number = next(each["number"] for each in found if each["kind"] == "timeouts")
        yield Scene(cluster.leader().address, {"number": str(number)})


@contextmanager
def saga_scene(data: Path) -> Iterator[Scene]:
    """Run a trip whose last step fails, so that its bookings and its payment are compensated."""
    with (
        ledger() as sink,
        running_cluster(data, voters=1, options=("--allow-http", "--allow-localhost")) as cluster,
        cluster.client() as client,
    ):
        client.wait(book_trip(client, sink))  # The first request of a node is slow.
        id = book_trip(client, sink, issue_tickets=409)
        client.wait(id)
        yield Scene(cluster.leader().address, {"id": id})


@contextmanager
def code_workflow_scene(data: Path) -> Iterator[Scene]:
    """Run a workflow function that has charged for an order, and waits for its delivery."""
    with running_cluster(data, voters=1, options=("--slots", "4")) as cluster, cluster.client() as client:
        deploy(client, code_scene.SHOP)
        id = client.start(workflow_id="order", inputs={"order_id": 7, "items": ["tea", "cups", "kettle"]}).id
        eventually(lambda: client.approvals.list()[1], what="the approval")
        time.sleep(2)
        client.signal(id, "approval:approval", {"approved": True})
        yield Scene(cluster.leader().address, {"id": id})


GROUPS = {
    "shop": (shop_scene, SHOP_PICTURES),
    "cost": (cost_scene, (Picture("cost-light", "/#/cost?last=7d"),)),
    "time-travel": (
        time_travel_scene,
        (Picture("time-travel-light", "/#/executions/{id}?at={seq}&step=discount", show_lineage),),
    ),
    "suggestions": (
        optimizer_scene,
        (Picture("suggestions-light", "/#/workflows/order?tab=suggestions&suggestion={number}"),),
    ),
    "sagas": (saga_scene, (Picture("compensation-light", "/#/executions/{id}"),)),
    "code": (code_workflow_scene, (Picture("code-light", "/#/executions/{id}?step=charge"),)),
}


def take_picture(page: Page, scene: Scene, picture: Picture, folder: Path) -> None:
    """Save a screenshot as WebP, which is a third of the size of PNG here and works in every browser."""
    page.set_default_timeout(WAIT_MS)
    if picture.is_for_approver:
        log_in(page, f"/#/login?token={scene.values['approver_token']}")
    else:
        log_in(page, login(scene.address))
    page.locator("main h1").wait_for()
    page.goto("about:blank")
    page.goto(picture.route.format(**scene.values))
    page.locator("h1").first.wait_for()
    page.get_by_text("Loading…").first.wait_for(state="hidden")
    page.wait_for_timeout(SETTLE_MS)
    if picture.prepare:
        picture.prepare(page)
        page.wait_for_timeout(SETTLE_MS)
    session = page.context.new_cdp_session(page)
    image = session.send("Page.captureScreenshot", {"format": "webp", "quality": QUALITY})
    (folder / f"{picture.name}.webp").write_bytes(base64.b64decode(image["data"]))


def take_pictures(scene: Scene, pictures: tuple[Picture, ...], folder: Path) -> list[str]:
    """Take every picture, even after a failure, because a scene takes minutes to set up. Return the failures."""
    failures = []
    with sync_playwright() as running:
        browser = running.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        for picture in pictures:
            theme = "dark" if picture.name.endswith("-dark") else "light"
            with browser.new_context(
                base_url=scene.address, viewport=SIZE, color_scheme=theme, device_scale_factor=1.5
            ) as context:
                try:
                    take_picture(context.new_page(), scene, picture, folder)
                except Error as error:
                    failures.append(f"{picture.name}: {error}")
        browser.close()
    return failures


def main() -> None:
    folder = Path(sys.argv[1] if len(sys.argv) > 1 else "docs/assets/console")
    folder.mkdir(parents=True, exist_ok=True)
    failures = []
    for name in sys.argv[2:] or GROUPS:
        set_up, pictures = GROUPS[name]
        with tempfile.TemporaryDirectory() as data, set_up(Path(data)) as scene:
            failures += take_pictures(scene, pictures, folder)
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
