"""One cluster with a scene, a proxy before it, and a Chromium, for all tests of the console. All are real.

Without a browser these tests are left out, with the reason; `make soak` installs Debian's.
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
"""What the browser takes for this machine. A page of 127.0.0.1 counts as safe, and may more than one by plain HTTP."""
_NAMES = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
CHROMIUM = next(filter(None, map(shutil.which, _NAMES)), None)
"""The first is Chromium without its window, which the others make for each page, unseen."""
ARGUMENTS = ["--no-sandbox", f"--host-resolver-rules=MAP {HOST} 127.0.0.1"]
WAIT_MS = 30_000.0  # for what the cluster has to do first; a busy machine takes its time
playwright.expect.set_options(timeout=WAIT_MS)
PACKAGED = "tests.browser.package_steps"
_AUTHORS = itertools.count(1)


@dataclass
class Scene:
    """A running cluster, and one execution for each reason to be stuck, by its code."""

    cluster: Cluster
    stuck: dict[str, str] = field(default_factory=dict)
    proxy: str = ""
    """The address of an nginx before all nodes, where there is one."""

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
    """One node without a scene, for what is drawn in the editor."""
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
    """The link that `thaiyyal-node console` prints."""
    access = find_local_access(address)
    assert access is not None
    return f"{address}/#/login?token={access.token}"


def discard_drafts(scene: Scene) -> None:
    """Tests of the scene share a login, and the editor would go on with what an earlier one has drawn."""
    with scene.cluster.client() as client:
        for draft in client.drafts.list():
            client.drafts.discard(draft.id)


@pytest.fixture
def stranger(browser: playwright.Browser, scene: Scene) -> Iterator[playwright.Page]:
    """A page of somebody who has not logged in."""
    discard_drafts(scene)
    context = browser.new_context(base_url=scene.address)
    context.set_default_timeout(WAIT_MS)
    yield context.new_page()
    context.close()


@pytest.fixture
def page(browser: playwright.Browser, scene: Scene) -> Iterator[playwright.Page]:
    """A page of its own, logged in. At its end: no error on its console, no request that failed."""
    discard_drafts(scene)
    context = browser.new_context(base_url=scene.address, viewport={"width": 1400, "height": 900})
    context.set_default_timeout(WAIT_MS)
    found: list[str] = []
    page = context.new_page()
    page.on("console", lambda message: found.append(message.text) if message.type == "error" else None)
    page.on("pageerror", lambda error: found.append(str(error)))

    def failed(request: playwright.Request) -> None:
        if request.failure != "net::ERR_ABORTED":  # given up by the page itself, when it is left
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
    """The token of somebody who has drawn nothing yet."""
    with studio.cluster.client() as client:
        return client.access.create_token(f"author-{next(_AUTHORS)}", role="admin").text


@pytest.fixture
def editor(browser: playwright.Browser, studio: Scene, author: str) -> Iterator[playwright.Page]:
    """An empty canvas on the studio's node. At its end: no script has failed, or was refused."""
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
