"""Starts a cluster that has nothing registered or installed, and opens its console."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import Browser, Page

from node.identity.master_keys import new_key_text
from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.login_link import log_in
from tests.support.nodes.cluster_process import running_cluster


@contextlib.contextmanager
def empty_console(browser: Browser, folder: Path, *options: str, route: str | None = None) -> Iterator[Page]:
    """Yield a logged-in page of a new node with a master key, and then check that no script failed."""
    key = folder / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--master-key-file", str(key), *options)
    errors: list[str] = []
    with (
        running_cluster(folder, voters=1, options=options) as cluster,
        browser.new_context(
            base_url=cluster.leader().address, viewport={"width": 1400, "height": 900}
        ) as context,
    ):
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        log_in(page, login(cluster.leader().address), route)
        yield page
    assert not errors
