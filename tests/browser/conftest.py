"""Shared fixtures for the console tests: a real cluster with demo data, a reverse proxy, and Chromium.

The tests are skipped if no browser is installed. `make soak` installs Debian's Chromium.
"""

from __future__ import annotations

import contextlib
import itertools
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.browser.support.login_link import log_in
from tests.browser.support.scene import OPTIONS, STEPS, fill
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.servers.ledger import Behaviour, ledger
from tests.support.servers.nginx import NGINX, running_nginx
from thaiyyal._transport.credentials import find_local_access

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")

HOST = "console.test"
"""A host name that the browser resolves to this machine.

Pages on 127.0.0.1 count as a secure context, so they are allowed more than other plain HTTP pages.
"""
_NAMES = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
CHROMIUM = next(filter(None, map(shutil.which, _NAMES)), None)
"""The browser executable. The headless shell is preferred, because the others create a hidden window per page."""
ARGUMENTS = ["--no-sandbox", f"--host-resolver-rules=MAP {HOST} 127.0.0.1"]
WAIT_MS = 30_000.0  # generous, because the cluster can be slow on a busy machine
playwright.expect.set_options(timeout=WAIT_MS)
PACKAGED = "tests.browser.package_steps"
_AUTHORS = itertools.count(1)


@dataclass
class Scene:
    """A running cluster, with one stuck execution for each reason code."""

    cluster: Cluster
    stuck: dict[str, str] = field(default_factory=dict)
    proxy: str = ""
    """The URL of the nginx proxy in front of the nodes, if there is one."""

    @property
    def address(self) -> str:
        return self.cluster.alive()[0].address


@pytest.fixture(scope="session")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    if CHROMIUM is None:
        pytest.skip("no browser: install chromium")
    folder: Path = tmp_path_factory.mktemp("console")
    with contextlib.ExitStack() as running:
        sink, options = running.enter_context(ledger()), list(OPTIONS)
        proxy = running.enter_context(running_nginx(folder / "nginx")) if NGINX else None
        address = f"http://{HOST}:{proxy.port}" if proxy else ""
        if proxy:
            options += ["--public-url", address]
        cluster = running.enter_context(running_cluster(folder, voters=3, options=options))
        if proxy:
            proxy.lead_to([node.address.removeprefix("http://") for node in cluster.nodes.values()])
        sink.behave = lambda _: Behaviour(status=503)
        with cluster.client(attempts_max=100, total_max_s=60.0) as client:
            stuck = fill(client, sink.url("parcels"))
        yield Scene(cluster, {code: execution.id for code, execution in stuck.items()}, address)


@pytest.fixture(scope="session")
def studio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """A single node without demo data, for editor tests."""
    if CHROMIUM is None:
        pytest.skip("no browser: install chromium")
    options = ("--slots", "2", "--load", STEPS, "--load", PACKAGED, "--allow-http", "--allow-localhost")
    with running_cluster(tmp_path_factory.mktemp("studio"), voters=1, options=options) as cluster:
        yield Scene(cluster)


def launch_browser() -> Iterator[playwright.Browser]:
    """Yield a browser. Playwright keeps an event loop running meanwhile, so no async test can run in this process."""
    if CHROMIUM is None:
        pytest.skip("no browser: install chromium")
    with playwright.sync_playwright() as running:
        chromium = running.chromium.launch(executable_path=CHROMIUM, args=ARGUMENTS)
        yield chromium
        chromium.close()


@pytest.fixture(scope="session")
def browser() -> Iterator[playwright.Browser]:
    yield from launch_browser()


def login(address: str) -> str:
    """Return the login link that `thaiyyal-node console` prints."""
    access = find_local_access(address)
    assert access is not None
    return f"{address}/#/login?token={access.token}"


def discard_drafts(scene: Scene) -> None:
    """Discard all drafts. Tests share a login, so the editor would otherwise resume an earlier test's draft."""
    with scene.cluster.client() as client:
        for draft in client.drafts.list():
            client.drafts.discard(draft.id)


@pytest.fixture
def stranger(browser: playwright.Browser, scene: Scene) -> Iterator[playwright.Page]:
    """A page that is not logged in."""
    discard_drafts(scene)
    context = browser.new_context(base_url=scene.address)
    context.set_default_timeout(WAIT_MS)
    yield context.new_page()
    context.close()


@pytest.fixture
def page(browser: playwright.Browser, scene: Scene) -> Iterator[playwright.Page]:
    """A new, logged-in page. Teardown checks that there were no console errors or failed requests."""
    discard_drafts(scene)
    context = browser.new_context(base_url=scene.address, viewport={"width": 1400, "height": 900})
    context.set_default_timeout(WAIT_MS)
    found: list[str] = []
    page = context.new_page()
    page.on("console", lambda message: found.append(message.text) if message.type == "error" else None)
    page.on("pageerror", lambda error: found.append(str(error)))

    def failed(request: playwright.Request) -> None:
        if request.failure != "net::ERR_ABORTED":  # the page aborts its requests when the user navigates away
            found.append(f"{request.failure} {request.url}")

    def answered(response: playwright.Response) -> None:
        if response.status >= 400:
            found.append(f"{response.status} {response.url}")

    page.on("requestfailed", failed)
    page.on("response", answered)
    log_in(page, login(scene.address))
    yield page
    context.close()
    assert not found


@pytest.fixture
def author(studio: Scene) -> str:
    """The token of a new user, who has no drafts."""
    with studio.cluster.client() as client:
        return client.access.create_token(f"author-{next(_AUTHORS)}", role="admin").text


@pytest.fixture
def editor(browser: playwright.Browser, studio: Scene, author: str) -> Iterator[playwright.Page]:
    """An empty editor on the `studio` node. Teardown checks that no script failed or was blocked."""
    context = browser.new_context(base_url=studio.address, viewport={"width": 1400, "height": 900})
    context.set_default_timeout(WAIT_MS)
    found: list[str] = []
    page = context.new_page()

    def printed(message: playwright.ConsoleMessage) -> None:
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            found.append(message.text)

    page.on("console", printed)
    page.on("pageerror", lambda error: found.append(str(error)))
    log_in(page, f"/#/login?token={author}")
    page.get_by_role("heading", name="Executions").wait_for()
    page.goto("/#/editor")
    yield page
    context.close()
    assert not found
