"""End-to-end tests of the console, with Chromium and three real nodes. They check the text that users see."""

from __future__ import annotations

import getpass
import re
from typing import Any

import pytest

from tests.browser.conftest import Scene, login
from tests.browser.support.login_link import log_in
from tests.browser.support.scene import WEBHOOK, create_webhook
from tests.support.nodes.node_process import run_cli
from tests.support.servers.nginx import NGINX
from tests.waiting import eventually

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)


def status(page: Page, text: str) -> None:
    """Wait for the status in the header of an execution's page."""
    expect(page.locator("header.top .status")).to_have_text(text)


@pytest.mark.smoke
def test_a_user_logs_in_with_a_token_and_sees_only_what_it_permits(stranger: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        token = client.access.create_token("a guest", role="viewer")
    stranger.goto("/")
    field = stranger.get_by_label("API token")
    field.fill("tna1-wrong")
    stranger.get_by_role("button", name="Log in").click()
    expect(stranger.get_by_text("This token is not valid")).to_be_visible()
    field.fill(token.text)
    stranger.get_by_role("button", name="Log in").click()
    stranger.get_by_role("link", name="Workflows", exact=True).click()
    stranger.get_by_role("link", name="checkout", exact=True).click()
    expect(stranger.get_by_role("heading", name="Recent executions")).to_be_visible()
    expect(stranger.get_by_role("button", name="Start…")).to_have_count(0)
    expect(stranger.get_by_role("link", name="Cluster")).to_have_count(0)
    stranger.evaluate("sessionStorage.setItem('thaiyyal.tenant', 'acme')")  # left by another login
    stranger.reload()
    expect(stranger.get_by_text("the caller has no role in tenant acme")).to_be_visible()
    field.fill(token.text)
    stranger.get_by_role("button", name="Log in").click()
    expect(stranger.get_by_role("heading", name="Recent executions")).to_be_visible()


def test_the_cli_login_link_also_works_in_an_open_console(stranger: Page, scene: Scene) -> None:
    stranger.goto("/")
    expect(stranger.get_by_text("thaiyyal-node console")).to_be_visible()
    log_in(stranger, login(scene.address), route=None)  # no page load: only the URL fragment changes
    expect(stranger.get_by_role("heading", name="Home")).to_be_visible()
    assert "token" not in stranger.url


def test_a_login_link_needs_confirmation_and_logout_leaves_nothing(stranger: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        token = client.access.create_token("mallory", role="viewer")
    link, stored = f"/#/login?token={token.text}", "sessionStorage.getItem('thaiyyal.token')"
    stranger.goto(link)
    expect(stranger.get_by_role("status")).to_contain_text("mallory")
    assert ("token" in stranger.url, stranger.evaluate(stored)) == (False, None)
    stranger.get_by_role("button", name="Cancel").click()
    expect(stranger.get_by_label("API token")).to_be_visible()
    assert stranger.evaluate(stored) is None

    def wait_until_rejected(session: str) -> None:
        headers = {"Authorization": f"Bearer {session}"}
        eventually(lambda: stranger.request.get("/v1/whoami", headers=headers).status == 401)

    log_in(stranger, link)
    first = stranger.evaluate(stored)
    log_in(stranger, link)
    second = stranger.evaluate(stored)
    assert (first[:5], second[:5]) == ("tns1-", "tns1-")
    wait_until_rejected(first)

    stranger.evaluate("localStorage.setItem('thaiyyal.filters', '{}')")
    stranger.get_by_role("button", name="Log out").click()
    expect(stranger.get_by_label("API token")).to_be_visible()
    wait_until_rejected(second)
    assert stranger.evaluate("Object.keys({...localStorage, ...sessionStorage})") == ["thaiyyal.active"]


@pytest.mark.smoke
def test_a_workflow_is_started_from_its_form_and_turns_green(page: Page) -> None:
    page.goto("/")
    page.get_by_role("link", name="Workflows", exact=True).click()
    page.get_by_role("link", name="checkout", exact=True).click()
    page.get_by_role("button", name="Start…").click()
    page.get_by_label("customer").fill("Ann")
    page.get_by_role("button", name="Start", exact=True).click()
    status(page, "completed")
    expect(page.locator(".step.is-completed", has_text="charge_card")).to_be_visible()
    expect(page.locator(".step.is-skipped", has_text="manager")).to_be_visible()
    page.get_by_role("tab", name="Input and result").click()
    expect(page.get_by_label("inputs", exact=True)).to_contain_text('"Ann"')


@pytest.mark.smoke
def test_a_step_that_failed_says_why_and_is_redriven_with_another_input(page: Page) -> None:
    page.goto("/#/workflows/checkout")
    page.get_by_role("button", name="Start…").click()
    page.get_by_label("customer").fill("Bo")
    page.get_by_label("card").fill("4242 01/20")
    page.get_by_role("button", name="Start", exact=True).click()
    why = page.get_by_label("Wait reasons")
    expect(why).to_contain_text("charge failed permanently")
    execution = page.url
    why.get_by_role("link", name="View dead letter").click()
    page.locator(".letters .extent .row").click()
    expect(page.locator(".panel")).to_contain_text("the card 4242 01/20 has expired")
    page.get_by_role("button", name="Edit and redrive…").click()
    field = page.get_by_label("Input", exact=True)
    field.fill(field.input_value().replace("01/20", "01/29"))
    page.get_by_role("button", name="Redrive", exact=True).last.click()
    expect(page.get_by_text("Dead letter redriven with the new input")).to_be_visible()
    page.goto(execution)
    status(page, "completed")


ECHO: dict[str, Any] = {
    "language": 2,
    "inputs": {"letter": {"type": "string"}, "more": {"type": "any"}},
    "nodes": [{"id": "echo", "type": "set", "data": {"values": {"all": "{{ inputs }}"}}}],
    "edges": [],
}
LETTER = "Grüße an தமிழ்,\n\nwith an empty line and 5 €\n"
BIG = "one of many lines\n" * 20_000  # too large for a field or a log entry


def drop(field: playwright.Locator, name: str, content: bytes) -> None:
    """Drop a file on the field, as if dragged from the desktop."""
    field.evaluate(
        """(field, [name, content]) => {
            const files = new DataTransfer()
            files.items.add(new File([new Uint8Array(content)], name))
            for (const type of ["dragover", "drop"])
                field.dispatchEvent(new DragEvent(type, { dataTransfer: files, bubbles: true, cancelable: true }))
        }""",
        [name, list(content)],
    )


def test_inputs_accept_multiline_text_and_common_file_encodings(page: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        client.register_workflow(ECHO, workflow_id="echo")
        page.goto("/#/workflows/echo")
        page.get_by_role("button", name="Start…").click()
        letter = page.get_by_label("letter")
        letter.fill(LETTER)
        expect(letter).to_have_value(LETTER)
        letter.fill("")
        drop(letter, "letter.txt", LETTER.encode("utf-8-sig"))
        expect(letter).to_have_value(LETTER)
        drop(letter, "wide.txt", LETTER.encode("utf-16"))
        expect(page.get_by_text("Could not load wide.txt")).to_contain_text("UTF-16")
        drop(letter, "old.txt", b"5 \x80 f\xfcr alle")
        expect(page.get_by_text("Could not load old.txt: it is not UTF-8 text")).to_be_visible()
        expect(letter).to_have_value(LETTER)
        drop(letter, "picture.png", b"\x89PNG\r\n\x1a\n\0\0\0")
        expect(page.get_by_text("Could not load picture.png: it is not UTF-8 text")).to_be_visible()
        letter.evaluate(
            """(field) => {
                const files = new DataTransfer()
                files.items.add(new File([new Uint8Array(70 * 2 ** 20)], "film.mp4"))
                field.dispatchEvent(new DragEvent("drop", { dataTransfer: files, bubbles: true }))
            }"""
        )
        expect(page.get_by_text("Could not load film.mp4: its size is 70.0 MiB")).to_be_visible()
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Load from file").first.click()
        chooser.value.set_files({"name": "big.txt", "mimeType": "text/plain", "buffer": BIG.encode()})
        expect(page.get_by_text("big.txt, 351.6 KiB")).to_be_visible()
        more = page.get_by_label("more")
        drop(more, "more.json", b'{"a": [1, ')
        page.get_by_role("button", name="Start", exact=True).click()
        expect(page.get_by_text("Invalid JSON")).to_be_visible()  # this blocks the start
        drop(more, "more.json", b'{"a": [1, "\xc3\xbc"]}')
        page.get_by_role("button", name="Start", exact=True).click()
        status(page, "completed")
        result = client.get(page.url.rpartition("/")[2]).node_results["echo"]
    assert result == {"all": {"letter": BIG, "more": {"a": [1, "ü"]}}}


def test_form_input_survives_a_revoked_token(stranger: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        old, new = (client.access.create_token(name, role="author") for name in ("old", "new"))
        log_in(stranger, f"/#/login?token={old.text}")
        stranger.goto("/#/workflows/checkout")
        stranger.get_by_role("button", name="Start…").click()
        stranger.get_by_label("customer").fill("Dana")
        client.access.revoke_token(old.id)
    stranger.get_by_label("API token").fill(new.text)
    stranger.get_by_role("button", name="Log in").click()
    expect(stranger.get_by_label("customer")).to_have_value("Dana")
    stranger.get_by_role("button", name="Start", exact=True).click()
    status(stranger, "completed")


@pytest.mark.smoke
def test_a_workflow_is_built_validated_run_and_saved(page: Page) -> None:
    page.goto("/#/editor")
    canvas = page.locator(".react-flow__pane")
    for name, place in (("number", {"x": 60, "y": 200}), ("expression", {"x": 420, "y": 200})):
        page.get_by_role("button", name=name, exact=True).drag_to(canvas, target_position=place)
    page.get_by_label("Expression *").fill("input * ")
    expect(page.locator(".step.faulty")).to_contain_text("expression")
    page.get_by_label("Expression *").fill("input * 2 + 1")
    expect(page.locator(".verdict")).to_contain_text("no edge leads to 'expression'")
    source = page.locator(".react-flow__node", has_text="number").locator(".source").first
    source.drag_to(page.locator(".react-flow__node", has_text="expression").locator(".target"))
    expect(page.locator(".react-flow__edge")).to_have_count(1)
    expect(page.locator(".verdict")).to_have_text("No validation errors")
    page.locator(".react-flow__node", has_text="number").click()
    page.get_by_label("Value *").fill("20")

    page.get_by_role("button", name="Save…").click()
    page.get_by_label("Workflow ID").fill("drawn")
    page.get_by_role("button", name="Save", exact=True).click()
    page.get_by_role("button", name="Start…").click()
    page.get_by_role("button", name="Start", exact=True).click()
    status(page, "completed")
    page.get_by_role("tab", name="Input and result").click()
    expect(page.get_by_label("result", exact=True)).to_contain_text("41")


def test_settings_of_a_step_mean_what_was_typed(page: Page, scene: Scene) -> None:
    settings = {
        "Approvers": ("ann\ngroup:bosses\n", ["ann", "group:bosses"]),
        "Timeout": ("90", 90),  # seconds; the text "90" would be milliseconds
        "Name": ("approval:{{ inputs.customer }}", "approval:{{ inputs.customer }}"),
    }
    page.goto("/#/editor/checkout")
    page.locator(".react-flow__node", has_text="manager").click()
    page.locator("summary", has_text="More options").click()
    for name, (typed, _) in settings.items():
        page.get_by_label("Properties").get_by_label(name, exact=True).fill("")
        page.get_by_label("Properties").get_by_label(name, exact=True).press_sequentially(typed)
    page.get_by_role("link", name="Executions").first.click()  # edits survive navigation
    page.go_back()
    expect(page.get_by_text("Unsaved changes")).to_be_visible()
    page.get_by_role("button", name="Save…").click()
    page.get_by_label("Workflow ID").fill("checkout-by-ann")
    with page.expect_request("**/v1/workflows") as saved:
        page.get_by_role("button", name="Save", exact=True).click()
    [manager] = [node for node in saved.value.post_data_json["workflow"]["nodes"] if node["id"] == "manager"]
    assert manager["data"] == {name.lower(): meant for name, (_, meant) in settings.items()}


BY_HAND = """\
# an order, written by hand
language: 2
inputs:
  n: {type: number, required: true}
nodes:
  - {id: big, type: condition, data: {condition: inputs.n > 10}}
  - {id: small, type: expression, data: {expression: "{n: inputs.n}"}}
  - {id: both, type: expression, data: {expression: input}, policy: {timeout_s: 0}}
edges:
  - {source: big, target: both, sourceHandle: "true"}
  - {source: big, target: small, sourceHandle: "false"}
  - {source: small, target: both}
"""


def test_a_yaml_file_is_opened_and_warnings_appear_beside_its_steps(page: Page) -> None:
    page.goto("/#/workflows")
    for name, text in (("broken.yaml", "nodes: [\n"), ("order.yaml", BY_HAND)):
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Import…").click()
        file = {"name": name, "mimeType": "application/yaml", "buffer": text.encode()}
        chooser.value.set_files(file)  # type: ignore[arg-type]
        if name == "broken.yaml":
            expect(page.get_by_text("Could not open broken.yaml: line")).to_be_visible()
            page.get_by_role("link", name="Workflows").first.click()
    doubt = re.compile("time out immediately")
    expect(page.locator(".verdict")).to_have_text(re.compile(r"No validation errors\. Warnings:"))
    expect(page.locator(".verdict")).to_have_text(doubt)
    expect(page.locator(".step.doubtful")).to_have_text(re.compile("both"))
    page.get_by_role("button", name="Save…").click()
    page.get_by_label("Workflow ID").fill("by-hand")
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.locator(".messages")).to_contain_text("Warning: both: ")
    expect(page.get_by_role("heading", name="Versions")).to_be_visible()
    expect(page.locator(".verdict")).to_have_text(doubt)
    page.locator(".verdict").get_by_role("button", name="both").click()
    expect(page.locator(".panel .note")).to_contain_text("time out immediately")


ASKS: dict[str, Any] = {
    "language": 2,
    "nodes": [
        {"id": "boss", "type": "approval", "data": {}},
        {"id": "order", "type": "expression", "data": {"expression": "input"}},
    ],
    "edges": [{"source": "boss", "target": "order", "sourceHandle": "approved"}],
}


@pytest.mark.smoke
@pytest.mark.skipif(NGINX is None, reason="no nginx: install nginx-light")
def test_login_start_approve_and_cancel_work_behind_a_default_nginx(stranger: Page, scene: Scene) -> None:
    """The proxy sets only `proxy_pass`, so the nodes see a different `Host` than the browser sent."""
    with scene.cluster.client() as client:
        client.register_workflow(ASKS, workflow_id="asks")
    link = run_cli("console", node=scene.cluster.alive()[0]).stdout.strip()
    assert link.startswith(f"{scene.proxy}/")
    log_in(stranger, link)
    for decision, ending in (("Approve", "completed"), ("Cancel execution", "cancelled")):
        stranger.get_by_role("link", name="Workflows").first.click()
        stranger.get_by_role("link", name="asks", exact=True).click()
        stranger.get_by_role("button", name="Start…").click()
        stranger.get_by_role("button", name="Start", exact=True).click()
        status(stranger, "waiting")
        stranger.get_by_role("button", name="Review…" if ending == "completed" else "Stop…").click()
        stranger.get_by_role("textbox").fill(f"{decision}, says the boss")
        stranger.get_by_role("button", name=decision).click()
        status(stranger, ending)
        if ending == "completed":
            stranger.get_by_role("tab", name="Input and result").click()
            result = stranger.get_by_label("result", exact=True)
            expect(result).to_contain_text(getpass.getuser())
            expect(result).to_contain_text("Approve, says the boss")
    stranger.get_by_role("button", name="Copy execution ID").click()
    expect(stranger.get_by_text("Copied")).to_be_visible()  # plain HTTP, so no Clipboard API


@pytest.mark.smoke
def test_an_approval_shows_its_approvers_and_a_signal_shows_whether_it_was_consumed(
    stranger: Page, scene: Scene
) -> None:
    with scene.cluster.client() as client:
        carol = client.access.create_token("carol", role="operator")
        pays = {"id": "order", "type": "wait_signal", "data": {"name": "paid"}}
        later = client.start(workflow=ASKS | {"nodes": [ASKS["nodes"][0], pays]})
    log_in(stranger, f"/#/login?token={carol.text}")
    stranger.goto(f"/#/executions/{scene.stuck['signal'][-10:]}")  # the short id from lists
    stranger.get_by_role("button", name="Review…").click()
    expect(stranger.get_by_text("You cannot respond")).to_contain_text("its approvers are ann")
    expect(stranger.get_by_role("button", name="Approve")).to_have_count(0)
    stranger.go_back()
    stranger.get_by_role("button", name="Signal…").click()
    stranger.get_by_label("Name").fill("paid")
    stranger.get_by_role("button", name="Send").click()
    expect(stranger.get_by_role("alert")).to_contain_text("it waits for approval:manager now")

    stranger.goto(f"/#/executions/{later.id}")
    stranger.get_by_role("button", name="Signal…").click()
    stranger.get_by_label("Name").fill("paid")
    stranger.get_by_label("Payload").fill("in cash")
    stranger.get_by_role("button", name="Send").click()
    said = "Signal paid is stored until a step waits for it. Steps are currently waiting for: approval:boss."
    expect(stranger.get_by_text(said)).to_be_visible()


def test_a_quorum_approval_shows_who_has_approved_and_how_many_are_missing(
    stranger: Page, scene: Scene
) -> None:
    boss = {"id": "boss", "type": "approval", "data": {"needed": 3}}
    with scene.cluster.client() as client:
        tokens = [client.access.create_token(name, role="operator") for name in ("dora", "emil")]
        asked = client.start(workflow=ASKS | {"nodes": [boss, ASKS["nodes"][1]]})
    why = stranger.get_by_label("Wait reasons")
    for token, missing in zip(tokens, (2, 1), strict=True):
        log_in(stranger, f"/#/login?token={token.text}")
        stranger.get_by_role("heading", name="Executions").wait_for()
        stranger.goto(f"/#/executions/{asked.id}")
        stranger.get_by_role("button", name="Review…").click()
        stranger.get_by_role("button", name="Approve").click()
        expect(why).to_contain_text(f"approved, and {missing} more must")
    why.get_by_role("button", name="boss").click()
    expect(stranger.get_by_label("Step boss")).to_contain_text("2 of 3 approvals (dora, emil)")


REASONS = {
    "signal": r"manager waiting for approval since .*Review…",
    "no_worker": r"render no live worker serves queue gpu with gpu=yes",
    "breaker": r"carrier breaker open for host 127\.0\.0\.1:",
    "rate": r"send .*rate",
}


@pytest.mark.parametrize("code", REASONS)
def test_it_says_why_an_execution_is_stuck(page: Page, scene: Scene, code: str) -> None:
    page.goto(f"/#/executions/{scene.stuck[code]}")
    expect(page.get_by_label("Wait reasons")).to_have_text(re.compile(REASONS[code]))


@pytest.mark.smoke
def test_lists_update_live_and_work_by_keyboard(page: Page, scene: Scene) -> None:
    page.goto("/#/executions?tag=seen:live")
    expect(page.get_by_text("No executions match these filters")).to_be_visible()
    with scene.cluster.client() as client:
        started = client.start(workflow_id="checkout", inputs={"customer": "Cleo"}, tags={"seen": "live"})
    row = page.locator(".executions .extent .row")
    expect(row).to_contain_text("completed")
    for key in "j", "x":
        page.keyboard.press(key)
    expect(page.get_by_role("toolbar")).to_contain_text("1 selected")
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile(started.id))
    expect(page.locator(".executions")).to_have_count(0)  # the next keys must reach the new page

    held: list[Any] = []
    page.route("**/v1/workflows?limit=500", held.append)
    with page.expect_request("**/v1/workflows?limit=500"):
        page.keyboard.press("Control+k")
    page.keyboard.type("shipp")
    page.keyboard.press("Enter")
    held[0].continue_()  # typing before the list has loaded works too
    expect(page.locator("main h1")).to_have_text("shipping")

    with page.context.expect_page() as opened:
        page.get_by_role("link", name="Dead letters").click(modifiers=["Control"])
    expect(opened.value.locator("main h1")).to_have_text("Dead letters")  # logged in there as well
    expect(page.locator("main h1")).to_have_text("shipping")


@pytest.fixture(scope="module")
def webhook(scene: Scene) -> None:
    with scene.cluster.client() as client:
        create_webhook(client, scene.address)


PAGES = {
    "home": ".attention",
    "executions": ".extent .row",
    "executions/{signal}?step=manager": ".panel",
    "workflows": ".extent .row",
    "workflows/checkout?against=1": ".step",
    "editor/checkout": ".step",
    "triggers": f"a:text-is('{WEBHOOK}')",
    f"triggers/{WEBHOOK}": ".deliveries .is-failed",
    "integrations": ".cards li",
    "secrets": ":text('No secrets yet')",
    "dead-letters": ".extent .row",
    "cluster": ".card",
    "audit": ".extent .row",
}
"""The path of each page, and a selector that matches once its data has loaded."""
PAGES |= dict.fromkeys(("queues", "approvals", "analytics", "cost"), "h1")
PAGES |= {f"access?tab={tab}": "h1" for tab in ("tokens", "roles", "rules", "question")}


def open_page(page: Page, scene: Scene, path: str) -> None:
    page.goto("about:blank")  # so that the previous page cannot match
    page.goto(f"/#/{path.format(**scene.stuck)}")
    main = page.locator("main")
    expect(main.locator("h1").first).to_be_visible()
    expect(main.locator(PAGES[path]).first).to_be_visible()
    expect(main.get_by_text("Loading…")).to_have_count(0)


@pytest.mark.usefixtures("webhook")
def test_every_page_fits_a_phone(page: Page, scene: Scene) -> None:
    page.set_viewport_size({"width": 390, "height": 800})
    for path in PAGES:
        open_page(page, scene, path)
        too_wide = page.evaluate("document.documentElement.scrollWidth - innerWidth")
        assert too_wide <= 0, path
        cut_off = page.locator(".row.head > *").evaluate_all(
            "(all) => all.filter((one) => one.getBoundingClientRect().right > innerWidth).map((one) => one.innerText)"
        )
        assert not cut_off, path
    long = "an_id_that_a_program_has_made_" * 3
    with scene.cluster.client() as client:
        client.register_workflow(ECHO | {"inputs": {long: {"type": "string"}}}, workflow_id=long)
    page.goto(f"/#/workflows/{long}")
    page.get_by_role("button", name="Start…").click()
    expect(page.get_by_role("textbox", name=long)).to_be_visible()
    assert page.locator("dialog").evaluate("(dialog) => dialog.scrollWidth - dialog.clientWidth") <= 0


@pytest.mark.usefixtures("webhook")
@pytest.mark.parametrize("theme", ["light", "dark"])
def test_no_page_has_serious_accessibility_violations(page: Page, scene: Scene, theme: str) -> None:
    """Run axe-core on every page. A violation of any impact fails the test."""
    page.emulate_media(color_scheme=theme, reduced_motion="reduce")
    found = []

    def look(place: str) -> None:
        for violation in axe.Axe().run(page).response["violations"]:
            nodes = [
                f"{node['html'][:160]} {node['failureSummary'][:300]}" for node in violation["nodes"][:3]
            ]
            found.append((place, violation["id"], nodes))

    for path in PAGES:
        open_page(page, scene, path)
        look(path)
    page.goto("/#/workflows/checkout")
    page.get_by_role("button", name="Start…").click()
    page.get_by_label("lines").fill("[")
    look("a form with an error")
    assert not found


@pytest.mark.smoke
def test_a_node_that_dies_goes_red_and_comes_back(page: Page, scene: Scene) -> None:
    """This test comes last, because the others need all nodes."""
    victim = scene.cluster.nodes["v2"]
    address = scene.cluster.cluster_address(victim)
    page.goto("/#/cluster")
    card = page.locator(".card", has_text=address)
    expect(card.locator("header .status")).to_have_text("up")
    victim.kill()
    expect(card.locator("header .status")).to_have_text("down")
    expect(page.locator("nav .pill")).to_have_text("1 of 3 nodes down")
    victim.start()
    expect(card.locator("header .status")).to_have_text("up")
