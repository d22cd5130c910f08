"""Tests webhooks in the console: the form, the example request, deliveries, and sending a delivery again."""

from __future__ import annotations

import json
import os
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from node.identity.master_keys import new_key_text
from tests.browser.conftest import CHROMIUM, WAIT_MS, Scene, login
from tests.browser.support.login_link import log_in
from tests.browser.support.page_checks import fact, rows
from tests.support.nodes.cluster_process import running_cluster
from tests.support.servers.ledger import ledger
from tests.waiting import eventually
from thaiyyal.client import SyncClient

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

ECHO: dict[str, Any] = {
    "language": 2,
    "nodes": [{"id": "echo", "type": "expression", "data": {"expression": "inputs"}}],
    "edges": [],
}
ORDER = ECHO | {"inputs": {"order_id": {"type": "string", "required": True}}}
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """A single node with a master key, which signing secrets need."""
    if CHROMIUM is None:
        pytest.skip("no browser: install chromium")
    folder = tmp_path_factory.mktemp("webhooks")
    key = folder / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    key.chmod(0o600)
    options = ("--slots", "2", "--allow-http", "--allow-localhost", "--master-key-file", str(key))
    with running_cluster(folder, voters=1, options=options) as cluster:
        yield Scene(cluster)


@pytest.fixture
def client(node: Scene) -> Iterator[SyncClient]:
    with node.cluster.client() as client:
        client.register_workflow(ECHO, workflow_id="echo")
        client.register_workflow(ORDER, workflow_id="order")
        yield client


@pytest.fixture
def stranger(browser: playwright.Browser, node: Scene) -> Iterator[Page]:
    """A page that is not logged in. Teardown checks that no script failed."""
    context = browser.new_context(base_url=node.address, viewport={"width": 1400, "height": 900})
    context.set_default_timeout(WAIT_MS)
    errors: list[str] = []
    page = context.new_page()
    page.on("pageerror", lambda error: errors.append(str(error)))
    yield page
    context.close()
    assert not errors


@pytest.fixture
def page(stranger: Page, node: Scene) -> Page:
    log_in(stranger, login(node.address), "triggers")
    return stranger


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def block(page: Page, title: str) -> Any:
    return page.get_by_role("group", name=title, exact=True)


def open_webhook(page: Page, client: SyncClient, name: str, **settings: Any) -> str:
    """Create a webhook, open its page, and return the URL that the page shows."""
    client.webhooks.put(name, {"workflow": "echo", **settings})
    page.goto(f"/#/triggers/{name}")
    expect(page.get_by_role("heading", name=name, exact=True)).to_be_visible()
    return str(block(page, "Webhook URL").inner_text())


def call(url: str, body: Any = None) -> int:
    """Send a JSON request, and return the status of the response."""
    request = urllib.request.Request(
        url, json.dumps(body or {}).encode(), {"Content-Type": "application/json"}
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def run_example(page: Page, secret: str = "") -> str:
    """Run the page's example request in a shell, and return the response body."""
    command = block(page, "Example request").inner_text()
    environment = {"PATH": os.environ["PATH"], "SECRET": secret}
    done = subprocess.run(
        ["sh", "-c", command], env=environment, capture_output=True, text=True, check=True, timeout=60
    )
    return done.stdout


def test_a_signed_webhook_is_created_with_a_generated_secret(page: Page, client: SyncClient) -> None:
    client.set_secret("hook_on_push", "in use elsewhere")
    page.get_by_role("link", name="Create webhook").click()
    page.get_by_label("Name", exact=True).fill("on-push")
    page.get_by_label("Workflow", exact=True).select_option("echo")
    page.get_by_label("Signature").select_option("github")
    press(page, "Generate a value")
    secret = block(page, "Generated secret").inner_text()
    page.get_by_text("Advanced").click()
    deduplication = page.get_by_label("Deduplicate by")
    deduplication.fill("body.")
    press(page, "Create")
    expect(deduplication).to_have_attribute("aria-invalid", "true")
    deduplication.fill("")
    press(page, "Create")

    expect(fact(page, "Signing secret")).to_have_text("hook_on_push_2")
    expect(page.get_by_text("No deliveries yet")).to_be_visible()
    expect(page.get_by_role("grid")).to_have_count(0)
    deliveries = rows(page, "Recent deliveries")
    run_example(page, "the wrong secret")
    expect(deliveries).to_contain_text([re.compile("401.*signature")])
    execution_id = json.loads(run_example(page, secret))["execution_id"]
    expect(deliveries.first).to_contain_text(re.compile(f"202.*{execution_id[-10:]}.*completed"))


def test_the_example_request_is_accepted_for_each_simple_scheme(page: Page, client: SyncClient) -> None:
    secret = "it's a $ecret"
    client.set_secret("shared", secret)
    custom = {"header": "X-Sig", "hmac": "sha512", "text": '{method} "$`!{{{timestamp}}}\\{body}'}
    schemes = [
        *("stripe", "slack", "shopify", "bitbucket"),
        {"header": "X-Token"},
        custom | {"timestamp_header": "X-Time", "encoding": "base64"},
        custom | {"timestamp_prefix": "ts=", "prefix": "h1="},
    ]
    cases = [{"signature": scheme, "secret": "shared"} for scheme in schemes]
    cases += [{"methods": ["GET"]}, {"methods": ["DELETE"]}, cases[-1] | {"methods": ["GET"]}]
    cases.append({"workflow": "order", "inputs": {"order_id": "{{ request.body.order.id }}"}})
    for number, settings in enumerate(cases):
        open_webhook(page, client, f"scheme-{number}", **settings)
        response = run_example(page, secret)
        assert json.loads(response).get("execution_id"), (settings, response)

    open_webhook(page, client, "from-twilio", signature="twilio", secret="shared")
    expect(page.get_by_text("requires a signature, which the example does not include")).to_be_visible()


def test_editing_preserves_hidden_fields_and_concurrent_changes(page: Page, client: SyncClient) -> None:
    client.set_secret("old_key", "old value")
    settings = {
        "signature": {"header": "X-Sig", "hmac": "sha1", "prefix": "v="},
        "secret": "old_key",
        "inputs": {},
        "tags": {"team": "sales"},
        "pause_after": 3,
        "concurrency": {"max": 2, "key": "'shop'"},
    }
    open_webhook(page, client, "edited", **settings)
    page.get_by_role("link", name="Edit").click()
    page.get_by_role("checkbox", name="PUT").check()
    page.get_by_label("Concurrency limit").fill("3")
    page.get_by_role("link", name="Executions").first.click()  # The edits survive navigation.
    page.go_back()
    page.get_by_label("Signing secret").select_option("")
    page.get_by_label("Secret value").fill("new value")
    page.get_by_label("Previous secret").select_option("old_key")
    client.webhooks.put("edited", {"workflow": "echo", **settings, "priority": 7})
    expect(page.get_by_text("changed this webhook while you were editing it")).to_be_visible()
    press(page, "Save")
    expect(fact(page, "Methods")).to_have_text("POST, PUT")
    assert client.webhooks.get("edited").definition == settings | {
        "workflow": "echo",
        "methods": ["POST", "PUT"],
        "secret": ["hook_edited", "old_key"],
        "concurrency": {"max": 3, "key": "'shop'"},
        "priority": 7,
    }
    assert json.loads(run_example(page, "new value"))["execution_id"]


def test_the_form_maps_request_fields_to_inputs(page: Page, client: SyncClient) -> None:
    open_webhook(page, client, "taken")
    page.goto("/#/triggers?new=webhook")
    name = page.get_by_label("Name", exact=True)
    name.fill("taken")
    page.get_by_label("Workflow", exact=True).select_option("order")
    page.get_by_text("Advanced").click()
    mapping = page.get_by_label("Input mapping")
    expect(mapping).to_have_accessible_description(re.compile("field of the same name"))
    mapping.select_option("custom")
    page.get_by_label("order_id *").fill("{{ request.body.id }}")
    page.get_by_label("Response status").fill("200")
    press(page, "Create")
    expect(name).to_have_accessible_description(re.compile("already exists"))
    name.fill("mapped")
    press(page, "Create")
    assert call(block(page, "Webhook URL").inner_text(), {"id": "A-7"}) == 200
    rows(page, "Recent deliveries").get_by_role("button").first.click()
    page.get_by_role("tab", name="Inputs").click()
    expect(block(page, "Workflow inputs")).to_contain_text('"order_id": "A-7"')


def test_a_webhook_is_changed_to_send_a_signal_by_key(page: Page, client: SyncClient) -> None:
    waiting = ECHO | {"nodes": [{"id": "payment", "type": "wait_signal", "data": {"name": "paid"}}]}
    client.register_workflow(waiting, workflow_id="invoice")
    execution = client.start(workflow_id="invoice", business_key="17")
    url = open_webhook(page, client, "paid", workflow="invoice")
    page.get_by_role("link", name="Edit").click()
    page.get_by_text("Business key", exact=True).click()
    page.get_by_label("Send a signal to the execution with a business key").check()
    page.get_by_label("Signal name").fill("paid")
    page.get_by_label("Key expression").fill("request.body.invoice")
    press(page, "Save")
    expect(page.get_by_text("Webhook saved")).to_be_visible()
    call(url, {"invoice": "17"})
    assert client.wait(execution.id).status == "completed"


def test_a_delivery_is_resent_after_a_warning_about_its_writes(page: Page, client: SyncClient) -> None:
    with ledger() as sink:
        charge = {
            "id": "charge",
            "type": "http",
            "data": {"method": "POST", "url": sink.url("pay"), "body": {}},
        }
        client.register_workflow(ECHO | {"nodes": [charge]}, workflow_id="pay")
        assert call(open_webhook(page, client, "resent", workflow="pay"), {"note": MARKUP}) == 202
        deliveries = rows(page, "Recent deliveries")
        expect(deliveries).to_contain_text(["completed"])
        deliveries.get_by_role("button").first.click()
        expect(block(page, "Request body")).to_contain_text(MARKUP)
        expect(page.locator("dialog img")).to_have_count(0)
        page.get_by_role("tab", name="Response").click()
        expect(block(page, "Response body")).to_contain_text("execution_id")

        press(page, "Resend…")
        expect(page.get_by_role("list", name="Writes that will repeat")).to_have_text("charge")
        assert len(sink.attempts) == 1
        press(page, "Resend")
        expect(page).to_have_url(re.compile("#/executions/"))
        eventually(lambda: len({attempt.key for attempt in sink.attempts}) == 2, what="the repeated write")


def test_the_confirmation_says_if_no_writes_will_repeat(page: Page, client: SyncClient) -> None:
    url = open_webhook(
        page, client, "harmless", workflow="order", inputs={"order_id": "{{ request.body.id }}"}
    )
    assert [call(url), call(url, {"id": "A-1"})] == [422, 202]
    deliveries = rows(page, "Recent deliveries")
    expect(deliveries).to_contain_text(["completed", "422"])
    for index, text in enumerate(["sent no writes", "did not start an execution"]):
        deliveries.nth(index).get_by_role("button").first.click()
        press(page, "Resend…")
        expect(page.get_by_role("dialog", name="Resend delivery")).to_contain_text(text)
        press(page, "Cancel")
        press(page, "Close")


def test_a_webhook_is_paused_rotated_and_deleted(page: Page, client: SyncClient) -> None:
    url = open_webhook(page, client, "short-lived")
    press(page, "Pause…")
    press(page, "Pause")
    expect(page.get_by_text("Deliveries are stored")).to_be_visible()
    assert call(url) == 202
    expect(rows(page, "Recent deliveries")).to_contain_text(["paused"])
    press(page, "Resume")
    expect(rows(page, "Recent deliveries")).to_contain_text(["completed"])

    press(page, "Rotate URL…")
    press(page, "Rotate URL")
    expect(block(page, "Webhook URL")).not_to_have_text(url)
    rotated = block(page, "Webhook URL").inner_text()
    assert [call(url), call(rotated)] == [404, 202]

    press(page, "Delete webhook")
    press(page, "Delete")
    expect(page.get_by_role("heading", name="Triggers", exact=True)).to_be_visible()
    assert call(rotated) == 404


def test_a_schedule_with_a_hook_is_listed_and_edited_as_a_webhook(page: Page, client: SyncClient) -> None:
    inputs = {"text": "{{ schedule.event.body.message }}"}
    client.schedules.put("older-hook", {"workflow": "echo", "when": {"hook": True}, "inputs": inputs})
    client.schedules.put("older-cron", {"workflow": "echo", "when": {"cron": "0 2 * * *"}})
    page.goto("/#/triggers?text=older")
    names = page.get_by_role("gridcell").get_by_role("link")
    expect(names).to_have_text(["older-cron", "older-hook"])
    page.get_by_label("Filter by type").select_option("webhook")
    expect(names).to_have_text(["older-hook"])
    names.click()
    url = block(page, "Webhook URL").inner_text()
    page.get_by_role("link", name="Edit").click()
    page.get_by_label("Description").fill("From the shop")
    press(page, "Save")
    expect(page.get_by_text("From the shop")).to_be_visible()
    expect(fact(page, "Concurrency limit")).to_have_text("1")
    expect(block(page, "Webhook URL")).to_have_text(url)
    assert client.schedules.get("older-hook").definition["inputs"] == inputs


def test_a_refused_webhook_leaves_no_secret(page: Page, client: SyncClient) -> None:
    client.webhooks.put("taken", {"workflow": "echo"})
    dialog = page.get_by_role("dialog")
    page.goto("/#/editor/echo")
    press(page, "Add trigger")
    dialog.get_by_role("button", name=re.compile("^Webhook")).click()
    dialog.get_by_label(re.compile("^Name")).fill("taken")
    dialog.get_by_label("Signature").select_option("github")
    press(page, "Generate a value")

    def secrets() -> list[str]:
        return [each["name"] for each in client.secrets() if each["name"].startswith("hook_taken")]

    press(page, "Create")
    expect(dialog.get_by_role("alert")).to_contain_text("already exists")
    assert secrets() == []
    dialog.get_by_label(re.compile("^Name")).fill("taken-2")
    press(page, "Create")
    expect(dialog).to_contain_text("/v1/hooks/")
    assert secrets() == ["hook_taken_2"]


def test_a_recent_delivery_can_be_used_instead_of_a_test_call(page: Page, client: SyncClient) -> None:
    client.register_workflow(ORDER, workflow_id="sampled")
    inputs = {"order_id": "{{ request.body.id }}"}
    assert (
        call(open_webhook(page, client, "sampled", workflow="sampled", inputs=inputs), {"id": "A-1"}) == 202
    )
    page.goto("/#/editor/sampled")
    expect(page.locator(".react-flow__node-trigger")).to_have_count(1)
    press(page, "Listen for a test call")
    use = page.get_by_role("button", name="Use as sample data")
    assert call(block(page, "Test URL").inner_text(), {"other": MARKUP}) < 300
    expect(page.get_by_role("dialog")).to_contain_text("does not fit the input mapping of sampled")
    expect(use).to_be_disabled()
    page.get_by_label("Or use a recent delivery").select_option(index=1)
    expect(block(page, "Workflow inputs")).to_contain_text('"order_id": "A-1"')
    use.click()
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_a_viewer_sees_deliveries_but_no_url_or_actions(
    stranger: Page, node: Scene, client: SyncClient
) -> None:
    url = client.webhooks.put("read-only", {"workflow": "echo"}).url
    assert url is not None
    assert call(urllib.parse.urljoin(node.address, url)) == 202
    token = client.access.create_token("a reader", role="viewer")
    log_in(stranger, f"/#/login?token={token.text}", "triggers/read-only")
    expect(stranger.get_by_text("Only users who can edit this webhook")).to_be_visible()
    rows(stranger, "Recent deliveries").get_by_role("button").first.click()
    expect(fact(stranger, "Method")).to_have_text("POST")
    assert "/v1/hooks/" not in stranger.content()
    for name in "Resend", "Pause", "Rotate", "Delete":
        expect(stranger.get_by_role("button", name=name, include_hidden=True)).to_have_count(0)


@pytest.mark.parametrize(("theme", "width"), [("light", 1400), ("dark", 390)])
def test_webhook_pages_fit_and_are_accessible(page: Page, client: SyncClient, theme: str, width: int) -> None:
    def check() -> None:
        assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0
        violations = axe.Axe().run(page).response["violations"]
        assert [(each["id"], each["nodes"][0]["html"]) for each in violations] == []

    page.emulate_media(color_scheme=theme, reduced_motion="reduce")
    page.set_viewport_size({"width": width, "height": 800})
    call(open_webhook(page, client, f"checked-{theme}", cors_origins=["*"]), {"text": "x" * 500})
    expect(rows(page, "Recent deliveries")).to_contain_text(["completed"])
    check()
    rows(page, "Recent deliveries").get_by_role("button").first.click()
    expect(block(page, "Request body")).to_be_visible()
    check()
    press(page, "Close")
    page.get_by_role("link", name="Edit").click()
    page.get_by_label("Signature").select_option("hmac")
    page.get_by_label("Signed text").fill("{timestamp}.{body}")
    check()
