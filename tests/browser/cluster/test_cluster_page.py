"""Tests the Cluster page and the status light while nodes are drained, removed and lost."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from tests.browser.conftest import login
from tests.browser.cost.test_cost import visiting
from tests.browser.support.editor_actions import press
from tests.browser.support.login_link import log_in
from tests.browser.support.page_checks import WIDE, check_page, fact
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.nodes.partitions import create_partition, partition_view, request
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def cluster(browser: Browser, tmp_path: Path) -> Iterator[Cluster]:
    with running_cluster(tmp_path, options=("--slots", "1")) as running:
        yield running


def card(page: Page, node_id: str) -> Locator:
    return page.get_by_role("article").filter(has=page.get_by_role("heading", name=node_id))


def expect_light(page: Page, status: str, text: str) -> None:
    expect(page.locator(f"nav .pill .is-{status}")).to_have_text(text)


def names_leader(page: Page, leader: str | None) -> bool:
    """Return whether the table and the card both name this node as the leader of the partition `eu`."""
    row = page.get_by_role("row", name="eu ").inner_text()
    return leader is not None and leader in row and "leader of eu" in card(page, leader).inner_text()


def test_a_voter_is_drained_after_a_warning_and_removed_after_a_confirmation(
    browser: Browser, cluster: Cluster
) -> None:
    node, victim = cluster.nodes["v0"], cluster.ids["v2"]
    with visiting(browser, node, login(node.address), expected_status=409) as page:
        page.goto("/#/cluster")
        dialog = page.get_by_role("dialog")
        expect_light(page, "completed", "3 nodes, all up")
        press(card(page, victim), "Drain…")
        expect(dialog).to_contain_text("cannot survive the loss of another voter")
        press(dialog, "Drain")
        expect(card(page, victim).get_by_text("drained", exact=True)).to_be_visible()
        expect(fact(page, "Voters")).to_have_text("3 of 3 up")
        expect_light(page, "waiting", "1 node draining")

        body = {"give_up_vote": True, "reduce_fault_tolerance": True}
        node.request("POST", f"/v1/cluster/members/{victim}/drain", body)
        expect(page.get_by_text(f"stop draining {victim}")).to_be_visible()
        press(card(page, victim), "Stop draining")
        cluster.wait_formed(voters=3, up=3)
        expect_light(page, "completed", "3 nodes, all up")

        cluster.nodes["v2"].kill()
        expect_light(page, "waiting", "1 of 3 nodes down")
        eventually(lambda: cluster.members()["v2"]["gossip"] == "dead", timeout_s=60)
        check_page(page)
        needed = cluster.ids["v1"]
        printed = run_cli("cluster", "drain", needed, node=node).stderr
        member = cluster.members()["v1"]
        assert (member["needed_for_majority"], member["detail"] in printed) == (True, True)
        expect(card(page, needed).locator(".note.wait")).to_contain_text("Do not stop it yet")
        press(card(page, needed), "Stop draining")

        press(card(page, victim), "Remove node…")
        expect(dialog).to_contain_text("You cannot undo this")
        check_page(page, "dialog")
        press(dialog, "Cancel")
        assert "v2" in cluster.members()
        press(card(page, victim), "Remove node…")
        press(dialog, "Remove node")
        consent = page.get_by_role("dialog", name="Confirm this action")
        expect(consent).to_contain_text("lowers fault tolerance")
        assert "v2" in cluster.members()
        press(consent, "Continue anyway")
        expect(card(page, victim)).to_have_count(0)
        assert "v2" not in cluster.members()


def test_the_page_follows_a_new_partition_and_loads_during_an_outage(
    browser: Browser, cluster: Cluster
) -> None:
    node = cluster.nodes["v2"]
    admin, blind = (
        node.request("POST", "/v1/access/tokens", {"name": name, "role": "admin", "tenant": "*"})
        for name in ("ann", "bob")
    )
    rule = f'forbid (principal == Token::"{blind["id"]}", action == Action::"cluster:read", resource);'
    node.request("PUT", "/v1/cluster/rules", {"text": rule})
    with browser.new_context(base_url=node.address, viewport=WIDE) as context:
        page = context.new_page()
        log_in(page, f"/#/login?token={admin['text']}")
        page.goto("/#/cluster")
        partitions = page.get_by_role("region", name="Partitions")
        expect(partitions).to_contain_text("All tenants share one leader")
        create_partition(node, "eu", voters=3)
        expect(partitions.get_by_role("row", name="eu ")).to_be_visible()
        eventually(lambda: names_leader(page, partition_view(node, "eu").get("leader_id")), timeout_s=60)

        cluster.nodes["v0"].kill()
        cluster.nodes["v1"].kill()
        page.reload()
        expect(fact(page, "Fault tolerance")).to_have_text("Majority lost")
        expect_light(page, "failed", "No leader")
        expect(page.locator("article header .status", has_text="down")).to_have_count(2)
        expect(partitions).to_contain_text("no response")
        expect(page.locator("main code", has_text="cluster recover")).to_be_visible()
        expect(page.locator("main")).not_to_contain_text("`")
        expect(page.locator("main").get_by_role("button")).to_have_count(0)
        bob = {"Authorization": f"Bearer {blind['text']}"}
        assert "cluster:read" not in request(node, "GET", "/v1/whoami", headers=bob)[1]["permissions"]
        assert request(node, "GET", "/v1/cluster", headers=bob)[0] == 403

        node.kill()
        expect(card(page, cluster.ids["v2"]).locator(".status")).to_have_text("not responding")
        expect(card(page, cluster.ids["v0"]).locator(".status")).to_have_text("unknown")
        expect(page.locator("main .fact")).to_have_count(0)
        expect_light(page, "failed", "No response")
