"""Tests the GraphQL explorer under its Content Security Policy: the editor, examples, responses, and subscriptions."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.support.login_link import log_in

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

MARKUP = "<img src=x onerror=alert(1)> it's $HOME"
SECRET = "xyzzy"
ECHO = {
    "language": 2,
    "inputs": {"text": {"type": "string"}},
    "nodes": [{"id": "say", "type": "expression", "data": {"expression": "inputs.text"}}],
}
START = """mutation Start($inputs: Value) {
  startExecution(workflowId: "api-echo", inputs: $inputs, waitS: 20) { finalOutput }
}"""
WATCH_THE_POLICY = """addEventListener("securitypolicyviolation", (event) =>
    console.error(`${event.violatedDirective} ${event.blockedURI}`))"""


@pytest.fixture(scope="module")
def token(studio: Scene) -> str:
    with studio.cluster.client() as client:
        client.register_workflow(ECHO, workflow_id="api-echo")
        client.run(workflow_id="api-echo", inputs={"text": "first"})
        return str(client.access.create_token("asker", role="admin", tenant="*").text)


@pytest.fixture(scope="module")
def tab(browser: playwright.Browser, studio: Scene, token: str) -> Iterator[playwright.Page]:
    """A tab shared by all tests, which would otherwise spend most of their time loading the console."""
    context = browser.new_context(
        base_url=studio.address, permissions=["clipboard-read", "clipboard-write"], reduced_motion="reduce"
    )
    context.set_default_timeout(WAIT_MS)
    context.add_init_script(WATCH_THE_POLICY)
    page = context.new_page()
    log_in(page, f"/#/login?token={token}")
    page.get_by_role("heading", name="Executions").wait_for()
    yield page
    context.close()


@pytest.fixture
def page(tab: playwright.Page) -> Iterator[playwright.Page]:
    """The shared tab. Teardown checks for script errors, CSP violations, and typed text in browser storage."""
    printed: list[str] = []
    tab.on("console", lambda message: printed.append(message.text) if message.type == "error" else None)
    tab.on("pageerror", lambda error: printed.append(str(error)))
    tab.set_viewport_size({"width": 1400, "height": 900})
    tab.goto("/#/nowhere")
    tab.get_by_text("Page not found").wait_for()
    yield tab
    assert not [text for text in printed if not text.startswith("Failed to load resource")]
    assert SECRET not in tab.evaluate("JSON.stringify([localStorage, sessionStorage, location.href])")


def document(page: playwright.Page) -> playwright.Locator:
    return page.get_by_role("textbox", name="Document")


def answer(page: playwright.Page) -> playwright.Locator:
    return page.get_by_role("tabpanel", name="Response")


def state(page: playwright.Page) -> playwright.Locator:
    return answer(page).locator(".figures .status")


def press(page: playwright.Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def write(page: playwright.Page, text: str, variables: Any = None) -> None:
    page.get_by_label("Variables").fill(json.dumps(variables) if variables else "")
    document(page).focus()
    page.keyboard.press("Control+a")
    page.keyboard.insert_text(text)


def run(page: playwright.Page, text: str, variables: Any = None) -> None:
    write(page, text, variables)
    page.keyboard.press("Control+Enter")


def violations(page: playwright.Page) -> list[Any]:
    """Return the axe violations of the main area in both themes. Other tests cover the navigation."""
    found = []
    for theme, rules in (("dark", {"runOnly": ["color-contrast"]}), ("light", {})):
        page.evaluate("theme => { document.documentElement.dataset.theme = theme }", theme)
        seen = axe.Axe().run(page, "main", {"resultTypes": ["violations"], **rules}).response["violations"]
        found += [(theme, each["id"], [node["html"][:200] for node in each["nodes"]]) for each in seen]
    return found


def test_the_editor_knows_the_schema_and_does_not_trap_the_keyboard(page: playwright.Page) -> None:
    page.goto("/#/editor")  # also uses CodeMirror, and leaves its styles in the document
    page.locator(".react-flow").wait_for()
    page.goto("/#/api")
    expect(page.locator(".cm-scroller")).to_have_css("display", "flex")

    write(page, f"{{ {SECRET} }}")
    expect(page.locator(".finding")).to_contain_text(f'Cannot query field "{SECRET}"')
    page.keyboard.press("Control+a")
    page.keyboard.type("# ge /\n{ changesCur")  # outside a field, these keys are navigation shortcuts
    expect(page.get_by_role("option", name="changesCursor")).to_be_visible()
    expect(page.locator(".cm-completionInfo")).not_to_be_empty()
    page.get_by_role("option", name="changesCursor").click()
    page.keyboard.type(f" {SECRET} }}")
    expect(page.locator(".cm-lintRange-error")).to_have_text(SECRET)
    page.keyboard.press("Control+Enter")
    expect(answer(page).get_by_role("alert")).to_contain_text("document_invalid")
    page.keyboard.press("Tab")
    expect(page.locator(".finding button")).to_be_focused()
    assert not violations(page)

    page.get_by_role("tab", name="Schema").click()
    page.get_by_label("Search fields").fill("dead letters")
    press(page, "Generate query for deadLetters")
    page.set_viewport_size({"width": 390, "height": 800})
    assert page.locator("main").evaluate("main => main.scrollWidth - main.clientWidth") <= 0
    assert not violations(page)
    press(page, "Run")
    expect(state(page)).to_have_text("succeeded")

    page.get_by_role("link", name="Workflows").click()
    page.goto("/#/api")
    press(page, "Restore your draft")
    expect(document(page)).to_contain_text(f"changesCursor {SECRET}")


@pytest.mark.smoke
def test_every_example_runs(page: playwright.Page) -> None:
    page.goto("/#/api")
    expect(document(page)).to_be_visible()
    examples = page.get_by_role("group", name="Examples").get_by_role("button").all()
    assert len(examples) == 7
    for example in examples:
        example.click()
        expect(example).to_have_attribute("aria-pressed", "true")
        with page.expect_response("**/v1/graphql"):
            press(page, "Run")
        expect(answer(page).locator(".json, .note").first).to_be_visible()
        assert answer(page).locator(".note").all_inner_texts() == [], example.inner_text()
        expect(state(page)).to_have_text(re.compile("^(succeeded|live|complete)$"))
        expect(answer(page)).to_contain_text(re.compile(r"cost \d"))


def test_the_selected_operation_runs_and_a_start_with_a_lost_response_happens_once(
    page: playwright.Page, studio: Scene
) -> None:
    def started() -> int:
        with studio.cluster.client() as client:
            return len(client.list(workflow="api-echo").executions)

    def lose_the_answer(route: playwright.Route) -> None:
        route.fetch()
        route.abort()

    before = started()
    page.goto("/#/api")
    run(page, f'query Lost {{ execution(id: "{"0" * 26}") {{ id }} }}\n{START}', {"inputs": {"text": MARKUP}})
    expect(answer(page).get_by_role("alert")).to_contain_text("not_found")
    expect(answer(page).get_by_role("alert").locator("p").first).to_have_text(re.compile(r"\w"))

    page.get_by_label("Operation").select_option("Start")
    page.route("**/v1/graphql", lose_the_answer, times=1)
    press(page, "Run")
    expect(answer(page).get_by_role("alert")).to_contain_text("may have been applied")
    press(page, "Run")
    expect(answer(page).locator(".json")).to_contain_text(MARKUP)
    assert started() == before + 1
    with page.expect_response("**/v1/graphql"):
        press(page, "Run")
    expect(state(page)).to_have_text("succeeded")
    assert started() == before + 2


def test_a_subscription_is_live_and_resumes_after_a_disconnect(page: playwright.Page, studio: Scene) -> None:
    page.goto("/#/api")
    run(page, 'subscription { changes(workflow: "api-echo") { cursor executions { id } } }')
    expect(answer(page)).to_contain_text("1 message")
    with studio.cluster.client() as client:
        execution = client.run(workflow_id="api-echo", inputs={"text": "live"}).id
    expect(answer(page).locator(".json")).to_contain_text(execution)
    with page.expect_event("requestfailed", lambda request: request.url.endswith("/v1/graphql")):
        press(page, "Stop")
    expect(state(page)).to_have_text("stopped")

    numbers: list[str] = []

    def cut_off(route: playwright.Route) -> None:
        whole = route.fetch().text()
        numbers.extend(re.findall(r'"seq": ?(\d+)', whole))
        route.fulfill(content_type="text/event-stream", body=whole[: whole.rindex('"seq"')])

    page.route("**/v1/graphql", cut_off, times=1)
    run(page, f'subscription {{ events(execution: "{execution}") {{ seq }} }}')
    expect(state(page)).to_have_text("complete")
    assert len(numbers) > 1
    lines = answer(page).locator(".stream > li > button > span")
    expect(lines).to_have_text([f"seq: {number}" for number in reversed(numbers)])
    assert not violations(page)


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not installed")
def test_the_copied_curl_command_runs_in_a_shell_and_contains_no_token(
    page: playwright.Page, token: str
) -> None:
    page.goto("/#/api")
    write(page, START, {"inputs": {"text": MARKUP}})
    press(page, "Copy as curl")
    expect(page.get_by_text("Copied")).to_be_visible()
    command = page.evaluate("navigator.clipboard.readText()")
    assert token not in command
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(["sh", "-c", command], env=os.environ | {"PATH": path}, capture_output=True)
    assert json.loads(done.stdout)["data"] == {"startExecution": {"finalOutput": MARKUP}}, done.stderr


def test_a_token_can_be_made_for_documents_only(page: playwright.Page) -> None:
    page.set_viewport_size({"width": 1400, "height": 4000})  # The table renders only the rows in view.
    page.goto("/#/access")
    press(page, "Create token…")
    page.get_by_label("Name").fill("wallboard")
    page.get_by_label("Trusted GraphQL documents only").check()
    press(page, "Create token")
    text = page.get_by_role("dialog").locator(".command").inner_text()
    press(page, "Close")
    expect(page.locator(".tokens .row", has_text="documents only")).to_contain_text(["wallboard"])
    assert page.request.get("/v1/executions", headers={"Authorization": f"Bearer {text}"}).status == 403
