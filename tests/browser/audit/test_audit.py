"""Tests the audit log page on a node with an archive, a timestamp authority, and streams."""

from __future__ import annotations

import json
import re
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest

from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.login_link import log_in
from tests.features.audit.streams.receivers import http_receiver
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node, run_cli
from tests.support.servers.timestamp_authority import TimeAuthority
from thaiyyal.client import SyncClient

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

ONE_STEP = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}]}


@dataclass
class Audited:
    address: str
    folder: Path
    client: SyncClient
    authority: TimeAuthority
    tenants_admin: str

    @property
    def ca(self) -> str:
        return str(next(self.folder.rglob("ca.crt")))


@pytest.fixture(scope="module")
def audited(browser: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Audited]:
    folder = tmp_path_factory.mktemp("audited")
    with TimeAuthority(folder / "tsa") as authority, http_receiver() as receiver:
        receiver.judge = lambda bodies: (400, {}, b"") if "unwanted" in json.dumps(bodies) else None
        options = ("--slots", "1", "--audit-archive", str(folder / "archive"), "--audit-tsa", authority.url)
        with (
            running_cluster(folder / "nodes", voters=1, options=options) as cluster,
            cluster.client() as client,
        ):
            address = cluster.leader().address
            client.audit.streams.put(
                "siem", f"http://127.0.0.1:{receiver.port}/", actions=["registerWorkflow"]
            )
            token = str(client.access.create_token("ann", role="admin", tenant="acme").text)
            with SyncClient(address, token=token) as ann:
                ann.register_workflow(ONE_STEP, workflow_id="needle")
            for name in ("unwanted", *(f"hay-{number}" for number in range(12))):
                client.register_workflow(ONE_STEP, workflow_id=name)
            client.audit.finalize()
            yield Audited(address, folder, client, authority, token)


@pytest.fixture
def visit(browser: Any, audited: Audited) -> Iterator[Callable[..., Page]]:
    """A function that opens the page as the operator or with a token. Teardown checks for script and
    request errors.
    """
    context = browser.new_context(base_url=audited.address, timezone_id="Asia/Kolkata")
    context.set_default_timeout(WAIT_MS)
    found: list[str] = []

    def opened(query: str = "", token: str = "") -> Page:
        page = context.new_page()
        page.on("console", lambda message: found.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: found.append(str(error)))
        log_in(page, f"/#/login?token={token}" if token else login(audited.address))
        page.get_by_role("heading", name="Executions").wait_for()
        page.goto(f"/#/audit?{query}")
        return page

    yield opened
    context.close()
    assert not found


def test_a_search_continues_through_empty_pages_and_adds_new_records_without_restarting(
    visit: Callable[..., Page], audited: Audited
) -> None:
    page, held, cursors = visit("tab=streams"), [], []

    def slowly(route: Any) -> None:
        """Respond like a node whose search runs out of time after five records."""
        query = dict(parse_qsl(urlsplit(route.request.url).query))
        if "since" in query:
            return route.continue_()
        if "cursor" in query and not held:
            return held.append(route)
        cursors.append(query.get("cursor"))
        target = query.pop("target")
        answer = route.fetch(url=f"{audited.address}/v1/audit?{urlencode(query | {'limit': 5})}")
        records = [each for each in answer.json()["records"] if each.get("target") == target]
        return route.fulfill(response=answer, json=answer.json() | {"records": records})

    page.route(re.compile(r"/v1/audit\?target="), slowly)
    page.goto("/#/audit?target=hay-0")
    expect(page.get_by_text("Searching older records: 0 found so far")).to_be_visible()
    expect(page.get_by_text("No matching records")).to_be_hidden()
    while not held:
        page.evaluate("0")
    slowly(held[0])
    expect(page.locator(".count")).to_have_text("1 record")
    audited.client.register_workflow(ONE_STEP | {"name": "again"}, workflow_id="hay-0")
    expect(page.locator(".count")).to_have_text("2 records")
    assert len(cursors) == len(set(cursors)) > 2


def test_times_are_in_the_viewers_time_zone(visit: Callable[..., Page]) -> None:
    page = visit("target=needle")
    clock = datetime.now(UTC) + timedelta(hours=5, minutes=30)
    before, after = (f"{clock + timedelta(minutes=each):%Y-%m-%dT%H:%M}" for each in (-30, 30))
    page.get_by_label("Until").fill(before)
    expect(page.get_by_text("No matching records")).to_be_visible()
    page.get_by_label("Until").fill(after)
    page.get_by_label("Since").fill(before)
    page.reload()
    expect(page.get_by_label("Since")).to_have_value(before)
    expect(page.locator(".count")).to_have_text("1 record")
    page.get_by_label("Since").fill(after)
    expect(page.get_by_text("No matching records")).to_be_visible()


def test_a_tenant_admin_downloads_a_valid_proof_and_sees_no_other_tenants(
    visit: Callable[..., Page], audited: Audited, tmp_path: Path
) -> None:
    page = visit("", audited.tenants_admin)
    expect(page.get_by_text("Last trusted timestamp")).to_be_visible()
    page.get_by_role("gridcell", name="needle").click()
    with page.expect_download() as download:
        page.get_by_role("button", name="Download proof").click()
    download.value.save_as(file := tmp_path / download.value.suggested_filename)
    done = run_cli(
        "audit", "verify", str(file), "--ca", audited.ca, "--tsa-ca", str(audited.authority.ca_file)
    )
    assert done.returncode == 0, done.stderr
    assert re.search(r'is sound: .*; trusted timestamp .*\n.*"target": "needle"', done.stdout)
    assert "not checked" not in done.stdout

    (other,), _ = audited.client.audit.list(target="unwanted")
    page.goto(f"/#/audit?tab=archive&record={other['number']}")
    expect(page.get_by_text("does not exist, or you do not have permission")).to_be_visible()
    page.keyboard.press("Escape")
    expect(page.locator(".card h2")).to_have_text(["Audit log", "Trusted timestamps"])
    page.get_by_role("tab", name="Streams").click()
    expect(page.get_by_text("No audit streams")).to_be_visible()


def test_a_stream_shows_its_rejected_records_and_its_lag(
    visit: Callable[..., Page], audited: Audited
) -> None:
    page = visit("tab=streams")
    card = page.get_by_role("article", name="siem")
    card.get_by_text("The receiver rejected 1 record").click()
    card.get_by_role("link", name="Record").click()
    expect(page.get_by_role("dialog")).to_contain_text("unwanted")
    page.keyboard.press("Escape")
    card.get_by_role("button", name="Pause").click()
    expect(card.locator(".status")).to_have_text("paused")
    audited.client.register_workflow(ONE_STEP, workflow_id="meanwhile")
    expect(card).to_contain_text(re.compile(r"Backlog[1-9]"))
    card.get_by_role("button", name="Resume").click()
    expect(card).to_contain_text("Backlog0 records")


@pytest.mark.smoke
def test_an_exception_leads_to_its_record_and_the_download_is_signed(
    visit: Callable[..., Page], audited: Audited, tmp_path: Path
) -> None:
    page = visit("tab=reports")
    now = datetime.now(UTC)
    page.get_by_label("First day").fill(f"{now - timedelta(days=1):%F}")
    page.get_by_label("Last day").fill(f"{now:%F}")
    page.get_by_role("button", name="Generate report").click()
    exceptions = page.get_by_role("region", name="Exceptions: Access was granted with an individual login")
    exceptions.get_by_role("link", name="Record").first.click()
    expect(page.get_by_role("dialog")).to_contain_text("create api token")
    page.keyboard.press("Escape")
    violations = axe.Axe().run(page).response["violations"]
    assert [each["id"] for each in violations if each["impact"] in ("serious", "critical")] == []
    with page.expect_download() as download:
        page.get_by_role("button", name="Download signed report").click()
    with zipfile.ZipFile(download.value.path()) as packed:
        packed.extractall(tmp_path)
    done = run_cli("audit", "compliance", "verify", str(tmp_path), "--ca", audited.ca)
    assert done.returncode == 0, done.stderr


def test_an_unreachable_timestamp_authority_is_reported(visit: Callable[..., Page], audited: Audited) -> None:
    page = visit("tab=archive")
    expect(page.get_by_role("article", name="Archive")).to_contain_text("Segments1Backlog0 records")
    audited.authority.away = True
    audited.client.register_workflow(ONE_STEP, workflow_id="later")
    audited.client.audit.finalize()
    expect(page.get_by_role("article", name="Trusted timestamps")).to_contain_text(
        "sent an incomplete response"
    )
    expect(page.get_by_role("tab", name="Archive failed")).to_be_visible()


def test_the_first_stream_is_created_from_the_empty_state(browser: Any, tmp_path: Path) -> None:
    with (
        http_receiver() as receiver,
        node(tmp_path / "data", "--slots", "1") as one,
        browser.new_context(base_url=one.address) as context,
    ):
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        log_in(page, login(one.address))
        page.get_by_role("link", name="Audit").click()
        page.get_by_role("tab", name="Streams").click()
        page.get_by_role("button", name="Create a stream").click()
        page.get_by_label("Name").fill("lake")
        page.get_by_label("Destination URL").fill("not a URL")
        page.get_by_label("Format").select_option("ocsf")
        page.get_by_role("button", name="Create stream").click()
        expect(page.get_by_role("dialog").get_by_role("alert")).to_be_visible()
        page.get_by_label("Destination URL").fill(f"http://127.0.0.1:{receiver.port}/")
        page.get_by_role("button", name="Create stream").click()
        card = page.get_by_role("article", name="lake")
        expect(card).to_contain_text("OCSF format")
        expect(card.locator(".status")).to_have_text("up")


def test_deleted_records_are_reported_wherever_a_user_would_look_for_them(
    browser: Any, tmp_path: Path
) -> None:
    with (
        node(tmp_path / "data", "--slots", "1", "--limit", "audit_keep_max=3") as one,
        one.client() as client,
    ):
        for number in range(5):
            client.pause_queue(f"q{number}")
        with browser.new_context(base_url=one.address) as context:
            context.set_default_timeout(WAIT_MS)
            page = context.new_page()
            log_in(page, login(one.address))
            page.get_by_role("heading", name="Executions").wait_for()
            for query, said in (
                ("target=q0", r"Records 1 to \d+ are no longer available and were not searched"),
                ("record=1", "This record is no longer available"),
                ("tab=archive", r"Records 1 to \d+ are no longer available on any voter"),
            ):
                page.goto(f"/#/audit?{query}")
                page.get_by_text(re.compile(said)).wait_for()
