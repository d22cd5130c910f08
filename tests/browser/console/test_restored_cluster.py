"""Tests the banner of a cluster that is paused after a restore."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from tests.browser.conftest import WAIT_MS
from tests.browser.support.login_link import log_in
from tests.support.nodes.node_process import node, run_cli

pytestmark = pytest.mark.shard("console-insights")


def test_a_viewer_sees_the_banner_until_the_cluster_is_resumed(browser: Browser, tmp_path: Path) -> None:
    with node(tmp_path / "old", "--slots", "1") as old:
        assert run_cli("cluster", "backup", str(tmp_path / "copy"), node=old).returncode == 0
    assert (
        run_cli("cluster", "restore", str(tmp_path / "copy"), "--data-dir", str(tmp_path / "new")).returncode
        == 0
    )
    with (
        node(tmp_path / "new", "--slots", "1") as restored,
        restored.client() as client,
        browser.new_context(base_url=restored.address) as context,
    ):
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        log_in(page, f"/#/login?token={client.access.create_token('fay', role='viewer', tenant='shop').text}")
        banner = page.get_by_role("alert")
        expect(banner).to_contain_text("thaiyyal-node cluster resume")
        for width in 1280, 390:
            page.set_viewport_size({"width": width, "height": 720})
            for part in banner, page.locator("main"), page.get_by_role("link", name="Workflows", exact=True):
                expect(part).to_be_in_viewport(ratio=1)
        client.cluster.resume()
        expect(banner).to_have_count(0)
