"""Builds five typical workflows through the UI only, each from an empty canvas to a correct result."""

from __future__ import annotations

import contextlib
import functools
import json
import re
import threading
import urllib.request
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.browser.conftest import Scene
from tests.browser.support.editor_actions import last_run, result_of, step_on
from tests.browser.support.input_devices import Keys, Mouse
from tests.support.servers.ledger import Attempt, Behaviour, Ledger, ledger
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def service() -> Iterator[Ledger]:
    with ledger() as counting:
        yield counting


@contextlib.contextmanager
def serving(file: Path) -> Iterator[str]:
    """Serve the file over HTTP and yield its URL."""
    handler = functools.partial(SimpleHTTPRequestHandler, directory=file.parent)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/{file.name}"
        finally:
            server.shutdown()


def run(hand: Mouse, **inputs: str) -> None:
    expect(hand.page.locator(".verdict")).to_have_text("No validation errors")
    hand.press("Run")
    if inputs:
        expect(hand.page.get_by_role("dialog")).to_be_visible()
        for name, text in inputs.items():
            hand.write(f"{name} *", text)
        hand.press("Run")


def save(hand: Mouse, id: str) -> None:
    hand.press("Save…")
    expect(hand.page.get_by_role("dialog")).to_be_visible()
    hand.write("Workflow ID", id)
    hand.press("Save")
    expect(hand.page.get_by_role("link", name="Edit")).to_be_visible()


def begin_trigger(hand: Mouse, kind: str, name: str, workflow: str) -> None:
    hand.use(hand.page.get_by_role("navigation").get_by_role("link", name="Triggers"))
    hand.press(f"Create {kind}", "link")
    hand.write("Name", name)
    hand.pick("Workflow", workflow)


def post_to(hand: Mouse, url: str, **body: str) -> None:
    """Fill in the selected `http` step as a POST request."""
    hand.write("URL *", url)
    hand.pick("Method", "POST")
    hand.pick("Value type", "object")
    for number, (name, value) in enumerate(body.items(), 1):
        if number > 1:
            hand.press("Add to Body")
        hand.write(f"Name {number} in Body", name)
        hand.write(f"Value of {name}", value)


def open_approval(hand: Mouse, title: str) -> None:
    """Open the approval from the Approvals page."""
    hand.use(hand.page.get_by_role("navigation").get_by_role("link", name="Approvals"))
    hand.use(hand.page.get_by_role("link", name=title))
    expect(hand.page.get_by_role("heading", name=title)).to_be_visible()


def test_a_shop_webhook_with_a_check_and_an_approval(editor: Page, service: Ledger) -> None:
    hand = Mouse(editor)
    hand.declare("customer", "text")
    hand.use(hand.field("customer is required"))
    hand.declare("amount", "number")
    hand.use(hand.field("amount is required"))
    hand.add("if", "condition", "big")
    hand.write("Condition *", "inputs.amount > 100")
    hand.add("ask", "approval", "boss")
    hand.write("Title", "Refund {{ inputs.amount }} to {{ inputs.customer }}?")
    hand.declare("paid", "number", adding="Add field")
    hand.add("api", "http", "pay")
    post_to(hand, service.url("refunds"), to="{{ inputs.customer }}", amount="{{ node.boss.paid }}")
    hand.back_to("boss")
    hand.back_to("big")
    hand.add("http", "http", "pay_small", behind="false")
    post_to(hand, service.url("refunds"), to="{{ inputs.customer }}", amount="{{ inputs.amount }}")
    run(hand, customer="Ann", amount="20")
    expect(last_run(editor)).to_have_text("completed")
    save(hand, "shop-refund")

    begin_trigger(hand, "webhook", "from-the-shop", "shop-refund")
    hand.press("Create")  # The body's fields fill the inputs without a mapping.
    address = editor.get_by_role("group", name="Webhook URL", exact=True).inner_text()
    order = json.dumps({"customer": "Bob", "amount": 450}).encode()
    request = urllib.request.Request(address, order, {"Content-Type": "application/json"})
    urllib.request.urlopen(request, timeout=30).close()

    open_approval(hand, "Refund 450 to Bob?")
    hand.write("Paid", "400")
    hand.press("Approve")
    eventually(lambda: len(service.attempts) == 2, what="the refund")
    assert [one.body for one in service.attempts] == [
        {"to": "Ann", "amount": 20},
        {"to": "Bob", "amount": 400},
    ]


def test_a_nightly_report_from_a_csv(editor: Page, studio: Scene, tmp_path: Path) -> None:
    sales = tmp_path / "sales.csv"  # as Excel saves it in Germany
    sales.write_bytes("Stadt;Betrag\r\nKöln;10,50\r\nUlm;4,00\r\nKöln;2,25\r\n".encode("utf-8-sig"))
    hand = Mouse(editor)
    with serving(sales) as url:
        hand.add("download", "http", "fetch")
        hand.write("URL *", url)
        hand.add("read a csv", "parse", "rows")
        hand.pick("Input type", "CSV")
        hand.use(editor.locator("summary", has_text="types"))
        hand.press("Add to Types")
        editor.keyboard.type("Betrag")
        hand.pick("Value of Betrag", "number")
        hand.press("Run to here")
        expect(result_of(editor, "rows")).to_contain_text("10.5")
        hand.add("formula", "expression", "sums")
        sums = "entries(groupBy(input, r => r.Stadt)).map(g => {city: g.key, sum: sum(g.value.map(r => r.Betrag))})"
        hand.write("Expression *", sums)
        expect(hand.field("Expression *")).to_have_accessible_description(re.compile("12.75"))
        hand.add("write a csv", "format", "report")
        hand.pick("Output type *", "CSV")
        run(hand)
        expect(result_of(editor, "report")).to_contain_text("Köln,12.75")
        save(hand, "sales-report")

        begin_trigger(hand, "schedule", "each-night", "sales-report")
        hand.write("Cron expression", "0 2 * * *")
        hand.press("Create")
        hand.press("Run now…")
        hand.press("Start run")
        with studio.cluster.client() as client:
            assert client.schedules.get("each-night").definition["when"]["cron"] == "0 2 * * *"
            [line] = eventually(lambda: client.schedules.log("each-night")[0], what="its run")
            assert client.wait(line.execution_id).final_output.splitlines() == [
                "city,sum",
                "Köln,12.75",
                "Ulm,4",
            ]


def test_a_thousand_items_with_a_flaky_service(editor: Page, service: Ledger) -> None:
    refused: set[int] = set()

    def behave(attempt: Attempt) -> Behaviour:
        """Reject every tenth item once."""
        number = attempt.body["n"]
        if number % 10 or number in refused:
            return Behaviour()
        refused.add(number)
        return Behaviour(status=503)

    service.behave = behave
    hand = Mouse(editor)
    hand.add("loop", "for_each", "each")
    hand.write("Items", "{{ range(1000) }}")
    hand.add("http", "http", "send")
    post_to(hand, service.url("items"), n="{{ item }}")
    # A click can miss, because the preview of the value above may still move this heading.
    editor.get_by_text("Retries, limits and queue").press("Enter")
    hand.use(hand.field("Retry on failure"))
    hand.write("Initial delay (seconds)", "0.01")
    hand.back_to("each")
    hand.add("expression", "expression", "total", behind="done")
    hand.write("Expression *", "sum(input.results.map(r => r.body.n))")
    run(hand)
    expect(result_of(editor, "total")).to_have_text("499500", timeout=120_000)
    assert service.effects("items") == dict.fromkeys(range(1000), 1)
    assert len(service.attempts) == 1100


def test_a_long_wait_with_a_reminder(editor: Page, service: Ledger) -> None:
    hand = Mouse(editor)
    hand.add("approve", "approval", "contract")
    hand.write("Title", "Sign the contract?")
    hand.write("Timeout", "30d")
    hand.write("Remind", "1s")
    hand.add("http", "http", "nudge", behind="remind")
    post_to(hand, service.url("chat"), text="Reminder {{ input.count }}: {{ input.title }}")
    hand.back_to("contract")
    hand.add("expression", "expression", "signed", behind="approved")
    hand.write("Expression *", '"signed: " + input.comment')
    run(hand)
    eventually(lambda: len(service.attempts) >= 2, what="two reminders")
    assert [one.body["text"] for one in service.attempts[:2]] == [
        "Reminder 1: Sign the contract?",
        "Reminder 2: Sign the contract?",
    ]
    expect(step_on(editor, "contract").locator(".is-waiting")).to_be_visible()

    open_approval(hand, "Sign the contract?")
    hand.write("Comment", "at last")
    hand.press("Approve")
    expect(editor.get_by_text("approved").first).to_be_visible()
    editor.go_back()
    editor.go_back()
    expect(step_on(editor, "signed")).to_contain_text("signed: at last")


@pytest.mark.parametrize(("using", "width"), [(Mouse, 1400), (Mouse, 390), (Keys, 1400), (Keys, 390)])
def test_a_python_step_with_a_package(editor: Page, using: type[Mouse], width: int) -> None:
    editor.set_viewport_size({"width": width, "height": 900 if width > 390 else 780})
    hand = using(editor)
    hand.add("newest", "newest_version", "newest")
    expect(editor.get_by_text("As packages have them, such as 1.10 or 2.0rc1.")).to_be_visible()
    hand.write("Versions *", "1.9\n1.10\n2.0rc1")
    hand.add("formula", "expression", "told")
    hand.write("Expression *", '"install " + input')
    run(hand)
    expect(step_on(editor, "told")).to_contain_text("install 1.10")

    hand.back_to("newest")
    hand.pick("Previews", "true")
    hand.press("Rerun from here")
    expect(result_of(editor, "newest")).to_contain_text("2.0rc1")
    expect(editor.get_by_role("region", name="Last run")).to_contain_text("install 2.0rc1")
    save(hand, f"newest-{using.__name__}-{width}")


def test_the_last_part_of_the_tutorial_works_as_described(editor: Page) -> None:
    hand = Mouse(editor)
    hand.declare("amount", "number")
    hand.use(hand.field("amount is required"))
    hand.add("ask", "approval", "boss")
    hand.write("Title", "Refund {{ inputs.amount }} baht?")
    hand.declare("paid", "number", adding="Add field")
    run(hand, amount="450")
    open_approval(hand, "Refund 450 baht?")
    hand.write("Paid", "400")
    hand.press("Approve")
    expect(editor.get_by_role("button", name="Approve")).to_have_count(0)
    editor.go_back()
    editor.go_back()
    expect(step_on(editor, "boss").locator(".is-completed")).to_be_visible()

    hand.use(step_on(editor, "boss"))
    hand.add("formula", "expression", "rest")
    hand.write("Expression *", "inputs.amount - ")
    editor.get_by_role("tree").get_by_title("input.paid", exact=True).drag_to(hand.field("Expression *"))
    expect(hand.field("Expression *")).to_have_accessible_description(re.compile("^= 50"))
    hand.press("Rerun from here")
    expect(result_of(editor, "rest")).to_have_text("50")
    expect(editor.get_by_role("region", name="Last run")).to_contain_text("1 step did not run")
