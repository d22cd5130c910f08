"""Tests the Cluster page on real nodes in three regions."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.browser.conftest import login
from tests.browser.cost.test_cost import visiting
from tests.browser.support.page_checks import check_page, rows
from tests.support.nodes.cluster_process import Cluster

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def cluster(browser: Any, tmp_path: Any) -> Iterator[Cluster]:
    made = Cluster(tmp_path)
    try:
        made.add("eu", options=("--region", "eu-west", "--slots", "1"))
        made.add("us", options=("--region", "us-east", "--slots", "1"))
        made.add("ap", options=("--region", "ap-south", "--role", "witness"))
        yield made
    finally:
        made.close()


def test_regions_are_shown_drained_and_drilled_and_a_witness_is_added(browser: Any, cluster: Cluster) -> None:
    node = cluster.nodes["eu"]
    with visiting(browser, node, login(node.address)) as page:
        page.goto("/#/cluster")
        us = page.get_by_role("region", name="Region us-east")
        expect(page.get_by_text("Survives the loss of any region")).to_be_visible()
        expect(rows(page, "Regions").last).to_contain_text("1 (witness)")
        expect(rows(page, "Regions").first).to_contain_text(" ms")
        expect(us.locator("article")).to_have_count(1)

        us.get_by_role("button", name="Drain region…").click()
        page.get_by_role("dialog").get_by_role("button", name="Drain").click()
        expect(us.get_by_text("drained", exact=True)).to_be_visible()
        us.get_by_role("button", name="Stop draining").first.click()

        us.get_by_role("button", name="Run outage drill…").click()
        page.get_by_role("button", name="Start drill").click()
        expect(page.get_by_text("The outage drill in us-east is running.")).to_be_visible()
        check_page(page)
        page.get_by_role("button", name="Stop drill").click()
        expect(page.get_by_role("group", name="Recent drills")).to_contain_text("stopped")

        page.get_by_role("button", name="Add a node…").click()
        page.get_by_role("button", name="Close").click()
        expect(page.locator("dialog")).to_have_count(0)  # Closing the dialog removes `add` from the URL.
        page.goto("/#/cluster?add=1")
        page.get_by_label("Role").select_option(label="Witness: only votes, in a third region")
        page.get_by_role("dialog").get_by_label("Region").fill("sa-east")
        page.get_by_role("button", name="Create join token").click()
        expect(page.locator("dialog .command")).to_contain_text("--region sa-east --role witness")
        page.get_by_role("button", name="Close").click()
        expect(page).to_have_url(f"{node.address}/#/cluster")
