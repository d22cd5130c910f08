"""Tests the Partitions section of the Cluster page, and the redirect to a tenant's region."""

import pytest

from tests.browser.conftest import login
from tests.browser.cost.test_cost import visiting
from tests.browser.support.page_checks import check_page
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.partitions import create_partition, move_tenant

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def cluster(browser, tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("partitions"))
    try:
        made.add("eu", options=("--region", "eu-west", "--slots", "1"))
        made.add("us", options=("--region", "us-east", "--slots", "1"))
        yield made
    finally:
        made.close()


def test_a_partition_is_created_used_and_deleted(browser, cluster):
    node = cluster.nodes["eu"]
    with visiting(browser, node, login(node.address), expected_status=400) as page:
        page.goto("/#/cluster")
        section, dialog = page.get_by_role("region", name="Partitions"), page.get_by_role("dialog")
        section.get_by_role("button", name="Create partition…").click()
        dialog.get_by_label("Name").fill("eu")
        dialog.get_by_label("us-east").check()
        dialog.get_by_role("button", name="Create").click()
        expect(dialog).to_contain_text("must be one of the regions")
        dialog.get_by_label("us-east").uncheck()
        dialog.get_by_label("eu-west", exact=True).check()
        dialog.get_by_role("button", name="Create").click()
        expect(section).to_contain_text("Partition eu does not survive")

        tenants = section.get_by_role("group", name="Tenants outside the default partition")
        section.get_by_role("button", name="Move a tenant…").click()
        dialog.get_by_label("Tenant").fill("shop")
        dialog.get_by_label("Target partition").select_option("eu")
        dialog.get_by_role("button", name="Move").click()
        expect(tenants).to_contain_text("Moved from default", timeout=60_000)
        check_page(page)

        tenants.get_by_role("button", name="Move…").click()
        dialog.get_by_label("Target partition").select_option("default")
        dialog.get_by_role("button", name="Move").click()
        expect(tenants).to_be_hidden(timeout=60_000)
        section.get_by_role("button", name="Delete…").click()
        dialog.get_by_role("button", name="Delete").click()
        expect(section).to_contain_text("All tenants share one leader")


def test_the_console_goes_to_the_region_of_the_tenant(browser, cluster):
    here, there = cluster.nodes["eu"], cluster.nodes["us"]
    create_partition(there, "us", voters=1, within=["us-east"])
    move_tenant(here, "shop-us", "us")
    with visiting(browser, here, login(here.address), expected_status=421) as page:
        page.goto("/#/login?tenant=shop-us")
        page.reload()
        expect(page.get_by_text("This tenant is served in another region")).to_be_visible()
        page.wait_for_url(f"{there.address}/**")
