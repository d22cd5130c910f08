"""Tests SSO login to the console with Chromium, a real node, and a real OpenID Connect server."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.browser.conftest import WAIT_MS
from tests.support.nodes.node_process import NodeProcess, node
from tests.support.servers.oauth_server import CLIENT, INSTALL_DIR, NODE_JS, free_port, issuer
from thaiyyal.client import SyncClient

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = [
    pytest.mark.timeout(300),
    pytest.mark.skipif(
        NODE_JS is None,
        reason=f"no OAuth server: npm install --prefix {INSTALL_DIR.name} oidc-provider in build/tools",
    ),
]


def options_for(host: str) -> tuple[str, ...]:
    """Return the options for a node that uses the OIDC issuer at `host`."""
    grants = "--oidc-grant", "anns=viewer", "--oidc-grant", "adas=admin"
    return "--slots", "1", "--oidc-issuer", f"http://{host}", "--oidc-client-id", CLIENT, *grants


@pytest.fixture(scope="module")
def company(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[NodeProcess, str]]:
    """A node and the host of its OIDC issuer."""
    port = free_port()
    with (
        node(tmp_path_factory.mktemp("company") / "n", *options_for(f"127.0.0.1:{port}")) as running,
        issuer(port, f"{running.address}/"),
    ):
        yield running, f"127.0.0.1:{port}"


@contextmanager
def fresh_page(browser: playwright.Browser, address: str) -> Iterator[Page]:
    context = browser.new_context(base_url=address)
    context.set_default_timeout(WAIT_MS)
    context.route("https://**", lambda route: route.abort())  # the issuer's pages load external fonts
    yield context.new_page()
    context.close()


@pytest.fixture
def guest(browser: playwright.Browser, company: tuple[NodeProcess, str]) -> Iterator[Page]:
    with fresh_page(browser, company[0].address) as page:
        yield page


def enter_credentials(page: Page, name: str) -> None:
    page.get_by_placeholder("Enter any login").fill(name)
    page.get_by_placeholder("and password").fill("any")
    page.get_by_role("button", name="Sign-in").click()


def log_in(page: Page, host: str, name: str = "ann") -> None:
    page.get_by_role("button", name=f"Log in at {host}").click()
    enter_credentials(page, name)
    page.get_by_role("button", name="Continue").click()


def session_item(page: Page, name: str) -> str:
    return str(page.evaluate(f"sessionStorage.getItem('thaiyyal.{name}')"))


def test_a_user_logs_in_at_the_issuer_and_returns_to_the_same_page(
    guest: Page, company: tuple[NodeProcess, str]
) -> None:
    guest.goto("/#/workflows")
    log_in(guest, company[1])
    expect(guest.get_by_role("heading", name="Workflows")).to_be_visible()
    expect(guest.locator(".who")).to_contain_text("ann viewer")
    assert guest.url == f"{company[0].address}/#/workflows", "the code is not left in the address"

    before, login = session_item(guest, "token"), json.loads(session_item(guest, "login"))
    guest.evaluate(
        "login => sessionStorage.setItem('thaiyyal.login', login)", json.dumps(login | {"ends_at": 0})
    )
    guest.evaluate("sessionStorage.setItem('thaiyyal.token', 'x.y.z')")  # acts like an expired token
    guest.reload()
    expect(guest.get_by_role("heading", name="Workflows")).to_be_visible()
    assert session_item(guest, "token") not in ("x.y.z", "None")
    assert json.loads(session_item(guest, "login"))["refresh_token"] != login["refresh_token"], before

    guest.evaluate("sessionStorage.setItem('thaiyyal.token', 'x.y.z')")
    guest.evaluate("sessionStorage.removeItem('thaiyyal.login')")  # an issuer without refresh tokens
    again = guest.get_by_role("dialog", name="Log in again")
    expect(again).to_be_visible()
    with guest.expect_popup() as opened:
        again.get_by_role("button", name=f"Log in at {company[1]}").click()
    # the session at the issuer is still valid
    expect(opened.value.get_by_role("heading", name="Workflows")).to_be_visible()
    expect(again).to_have_count(0)

    guest.get_by_role("button", name="Log out").click()
    expect(guest.get_by_role("button", name=f"Log in at {company[1]}")).to_be_visible()
    assert (session_item(guest, "token"), session_item(guest, "login")) == ("None", "None")


def test_a_login_started_by_another_tab_or_user_is_rejected(guest: Page) -> None:
    guest.goto("/#code=stolen&state=of-another")
    expect(guest.get_by_text("This login was not started in this tab")).to_be_visible()
    begun = json.dumps({"verifier": "v" * 43, "page": ""})
    guest.evaluate("begun => sessionStorage.setItem('thaiyyal.begun', begun)", begun)
    guest.goto("about:blank")
    guest.goto("/?code=stolen&state=of-another")
    expect(guest.get_by_text("does not match the login that was started in this tab")).to_be_visible()
    assert "stolen" not in guest.url
    assert session_item(guest, "token") == "None"


def test_cancelling_at_the_issuer_shows_a_message(guest: Page, company: tuple[NodeProcess, str]) -> None:
    guest.goto("/")
    guest.get_by_role("button", name=f"Log in at {company[1]}").click()
    guest.get_by_role("link", name="Cancel").click()
    expect(guest.get_by_text("The login was refused.")).to_be_visible()


def test_two_tabs_renew_their_login_once_even_if_a_proxy_routes_them_to_two_nodes(
    guest: Page, company: tuple[NodeProcess, str], tmp_path: Path
) -> None:
    guest.goto("/#/workflows")
    log_in(guest, company[1])
    expect(guest.get_by_role("heading", name="Workflows")).to_be_visible()
    with guest.expect_popup() as opened:
        guest.evaluate("window.open(location.href)")
    tabs = guest, opened.value
    expect(opened.value.get_by_role("heading", name="Workflows")).to_be_visible()
    with node(tmp_path / "other", *options_for(company[1])) as other:
        held: list[playwright.Route] = []
        guest.context.route("**/v1/login:renew", lambda route: held.append(route))
        login = json.loads(session_item(guest, "login"))
        for tab in tabs:
            ended = json.dumps(login | {"ends_at": 0})
            tab.evaluate("login => sessionStorage.setItem('thaiyyal.login', login)", ended)
            tab.evaluate("location.hash = '#/triggers'")
        while not held:
            guest.wait_for_timeout(50)
        guest.wait_for_timeout(1000)  # give an unwanted second renewal time to arrive
        for route, asked in zip(held, (company[0], other), strict=False):
            route.fulfill(json=asked.request("POST", "/v1/login:renew", route.request.post_data_json))
        for tab in tabs:
            expect(tab.get_by_text("No triggers yet")).to_be_visible()
        [renewed] = {json.loads(session_item(tab, "login"))["refresh_token"] for tab in tabs}
        assert (len(held), renewed != login["refresh_token"]) == (1, True)
        assert other.request("POST", "/v1/login:renew", {"refresh_token": renewed})["subject"] == "jwt:ann"


@pytest.fixture
def wants_fresh(company: tuple[NodeProcess, str]) -> Iterator[None]:
    """A policy that lets SSO users manage access only for a few seconds after login."""
    old = 'when { principal.login == "jwt" && context.login_age > 5 }'
    with company[0].client() as client:
        client.access.put_rules(
            f'@id("fresh") forbid (principal, action == Action::"access:manage", resource) {old};'
        )
        yield
        client.access.put_rules("", remove_all=True)


@pytest.mark.usefixtures("wants_fresh")
def test_who_needs_a_fresh_login_keeps_the_old_one_and_what_they_have_typed(
    guest: Page, company: tuple[NodeProcess, str]
) -> None:
    guest.goto("/#/access?tab=roles")
    log_in(guest, company[1], "ada")
    asked: list[str] = []
    guest.on("request", lambda request: asked.append(request.url))
    note = guest.locator("main").get_by_role("alert")
    expect(note).to_contain_text("This action requires a recent login")
    expect(guest.get_by_role("dialog")).to_have_count(0)
    guest.get_by_role("link", name="Workflows").click()
    expect(guest.get_by_role("heading", name="Workflows")).to_be_visible()
    guest.go_back()
    note.get_by_role("button", name="Log in again").click()
    enter_credentials(guest, "ada")  # the issuer prompts again despite her session
    expect(guest.get_by_text("No temporary grants")).to_be_visible()
    assert guest.url == f"{company[0].address}/#/access?tab=roles"

    expect(note).to_be_visible()
    guest.get_by_role("tab", name="API tokens").click()
    guest.get_by_role("button", name="Create token…").click()
    form = guest.get_by_role("dialog")
    form.get_by_label("Name").fill("typed before")
    form.get_by_role("button", name="Create token").click()
    with guest.expect_popup() as opened:
        form.get_by_role("button", name="Log in again").click()
    with opened.value.expect_event("close"):
        enter_credentials(opened.value, "ada")
    expect(form).to_contain_text("You have logged in again")
    form.get_by_role("button", name="Create token").click()
    expect(form).to_contain_text("Copy the token for typed before")
    assert not [url for url in asked if url.endswith(":renew")]


def test_an_approved_token_is_created_when_its_form_is_submitted_again(
    browser: playwright.Browser, guest: Page, company: tuple[NodeProcess, str]
) -> None:
    """This test needs SSO, because only externally authenticated users can approve an admin's request."""
    rule = '@id("tokens") @agree("1 of group:anns") forbid (principal, action == Action::"access:manage", resource);'
    with SyncClient(company[0].address, tenant="vault") as client:
        client.access.put_rules(rule)
    with fresh_page(browser, company[0].address) as ann:
        for page, name in (guest, "ada"), (ann, "ann"):
            page.goto("/#/access")
            page.evaluate("sessionStorage.setItem('thaiyyal.tenant', 'vault')")
            log_in(page, company[1], name)
        guest.get_by_role("button", name="Create token…").click()
        form = guest.get_by_role("dialog")
        form.get_by_label("Name").fill("deploy")
        form.get_by_label("Role").select_option("author")
        form.get_by_role("button", name="Create token").click()
        expect(form).to_contain_text("submit it again within a day")
        expect(form.get_by_label("Name")).to_have_value("deploy")
        form.get_by_role("link", name="Request rq-").click()
        expect(guest.locator("main")).to_contain_text(
            "After it is approved, you must resubmit the same request"
        )

        ann.goto(guest.url)
        ann.get_by_role("button", name="Approve…").click()
        ann.get_by_role("button", name="Approve", exact=True).click()
        expect(ann.locator("main")).to_contain_text("ada must resubmit the same request within a day")
        expect(guest.get_by_role("navigation", name="Pages").locator(".waiting")).to_have_text("1 for you")
        guest.get_by_role("link", name="Resubmit…").click()
        expect(form.get_by_label("Role")).to_have_value("author")
        form.get_by_role("button", name="Create token").click()
        expect(form).to_contain_text("Copy the token for deploy")
        expect(ann.locator("header.top .status")).to_have_text("applied")
