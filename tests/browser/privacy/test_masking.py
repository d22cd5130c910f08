"""Tests classified data in the console: masks, Show, the Privacy page, and tags in graphs and in the editor."""

from __future__ import annotations

import json
import re
import zipfile
from urllib.request import Request, urlopen

import pytest

from tests.browser.conftest import WAIT_MS
from tests.browser.support.login_link import log_in
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import Person, flow, node_options, step
from tests.waiting import eventually

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

IBAN = "DE89370400440532013000"
CLASSIFICATION = {
    "subject": "inputs.email",
    "inputs": {"email": {"type": "string"}, "iban": {"type": "string", "class": "payment"}},
}
PAY = step("pay", "expression", expression='"to " + inputs.iban')


@pytest.fixture(scope="module")
def admin(browser, tmp_path_factory):
    options = node_options(tmp_path_factory.mktemp("keys"))
    with running_cluster(tmp_path_factory.mktemp("masks"), voters=1, options=options) as cluster:
        found = Person(cluster.leader()).with_role("admin", "privacy")
        found.send("PUT", "/v1/data/classes/payment", {"needs_reason": True})
        found.register("refund", flow(PAY, **CLASSIFICATION))
        yield found


@pytest.fixture
def page(browser, admin):
    """An admin's page. Teardown checks for script errors, and for personal data in URLs or browser storage."""
    context = browser.new_context(base_url=admin.node.address, viewport={"width": 1400, "height": 900})
    context.set_default_timeout(WAIT_MS)
    page, errors, kept = context.new_page(), [], []
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on("request", lambda request: kept.append(request.url))
    page.on("framenavigated", lambda frame: kept.append(frame.url))
    log_in(page, f"/#/login?token={admin.headers['Authorization'].split()[1]}")
    page.get_by_role("heading", name="Executions").wait_for()
    yield page
    kept.append(page.evaluate("JSON.stringify([localStorage, sessionStorage])"))
    context.close()
    assert not errors
    assert not [each for each in kept if "xyzzy" in each or IBAN in each]


def press(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def show(page, within=None):
    (within or page).get_by_role("button", name="Show values…").click()
    expect(page.get_by_label("Reason", exact=True)).to_have_attribute("required", "")
    page.get_by_label("Reason", exact=True).fill("Prüfung 7")
    press(page, "Show")


def downloaded(page, button):
    with page.expect_download() as download:
        press(page, button)
    return download.value.path()


def reads_of(admin, execution):
    records = admin.get("/v1/audit?action=readData&limit=500")["records"]
    return sorted(each["about"] for each in records if each["target"] == execution["id"])


def test_only_show_writes_audit_records_and_no_mask_is_sent_back(page, admin):
    scan = b"\x00scan" * 1_800_000  # too large to be inlined in a response
    address = f"{admin.node.address}/v1/payloads?format=bytes&name=scan.bin"
    headers = admin.headers | {"Content-Type": "application/octet-stream"}
    with urlopen(Request(address, scan, headers, method="PUT")) as answer:
        stored = {"$payload": json.load(answer)["payload"]}
    waiting = flow(PAY, step("wait", "wait_signal", name="go"), edges="pay>wait", **CLASSIFICATION)
    waiting["inputs"] = CLASSIFICATION["inputs"] | {"scan": {"class": "health"}}
    started = admin.start(waiting, {"email": "xyzzy-ann@example.org", "iban": IBAN, "scan": stored})
    page.goto(f"/#/executions/{started['id']}?step=pay")
    output = page.get_by_role("region", name="output")
    expect(output.locator(".mask")).to_have_text("[payment]")
    press(page, "Fork…")
    page.get_by_role("textbox", name="Inputs").fill('{"email": "b@example.org", "to": "[payment]"}')
    press(page, "Fork")
    expect(page.get_by_role("alert").last).to_contain_text("these values are masked: to [payment]")
    press(page, "Close")
    assert reads_of(admin, started) == []

    show(page)
    expect(output).to_contain_text(IBAN)
    press(page, "Pause")
    expect(page.locator(".top .status")).to_have_text("paused")
    expect(output).to_contain_text(IBAN)
    assert reads_of(admin, started) == ["payment, personal: Prüfung 7", "payment: Prüfung 7"]
    page.get_by_role("tab", name="Input and result").click()
    assert downloaded(page, "Download scan.bin").read_bytes() == scan
    press(page, "Hide values")
    press(page, re.compile("^Load"))
    expect(page.get_by_role("region", name="inputs").locator(".mask")).to_have_count(3)
    expect(output).to_have_text("[payment]")


def test_show_also_unmasks_lists_the_waiting_banner_and_change_requests(page, admin):
    once = {"retry": {"max_attempts": 1}}
    fails = {
        "letter": once | {"on_exhausted": "dead_letter"},
        "failed": once,
        "later": {"retry": {"max_attempts": 2, "initial_interval_s": 3000, "max_interval_s": 3000}},
    }
    inputs = {"email": "xyzzy-di@example.org", "iban": IBAN}
    started = {
        name: admin.start(
            flow(
                step("pay", "always_fails", {"policy": policy}, message="no {{ inputs.iban }}"),
                **CLASSIFICATION,
            ),
            inputs,
        )
        for name, policy in fails.items()
    }
    page.goto(f"/#/executions/{started['later']['id']}")
    line = page.get_by_role("status", name="Wait reasons")
    expect(line.locator(".mask")).to_be_visible()
    show(page)
    expect(line).to_contain_text(re.compile(rf"{IBAN}.* UTC\s*$"))

    page.goto("/#/dead-letters")
    rows, groups = page.get_by_role("grid"), page.get_by_role("group", name="Similar failures")
    rows.locator(".mask").click()
    show(page, page.get_by_role("complementary", name="Dead letter"))
    expect(rows).to_contain_text(IBAN)
    expect(groups).not_to_contain_text(IBAN)
    press(page, "Hide values")
    expect(rows).not_to_contain_text(IBAN)
    show(page, page.locator("header.top"))
    for part in (rows, groups, page.get_by_role("complementary", name="Dead letter")):
        expect(part).to_contain_text(IBAN)

    page.goto("/#/executions")
    expect(rows.locator(".mask")).to_be_visible()
    assert reads_of(admin, started["failed"]) == []
    show(page)
    expect(rows).to_contain_text(IBAN)

    till = admin.with_role("operator", "till")
    rule = '@id("four") @agree("1 of role:admin") forbid (principal, action, resource == Workflow::"held")'
    admin.register("held", flow(PAY, **CLASSIFICATION))
    only = ' when { action == Action::"executions:start" } unless { principal in Role::"admin" };'
    admin.send("PUT", "/v1/access/rules", {"text": rule + only})
    waiting = till.start("held", inputs)["request"]
    unbound = Person(admin.node).post("/v1/access/tokens:recover")["text"]  # its calls need no approval
    admin.but(Authorization=f"Bearer {unbound}").send(
        "PUT", "/v1/access/rules", {"text": "", "remove_all": True}
    )
    page.goto(f"/#/approvals/{waiting}")
    show(page)
    expect(page.get_by_role("region", name="body")).to_contain_text(IBAN)


@pytest.mark.smoke
def test_a_data_subject_is_found_exported_put_under_legal_hold_and_erased(page, admin):
    bob = "xyzzy-bob@example.org"
    ended = admin.run("refund", {"email": bob, "iban": IBAN, "note": f"call {bob}"})
    page.get_by_role("link", name="Privacy").click()
    page.get_by_label("Data subject").fill(bob)
    press(page, "Search")
    expect(page.get_by_role("region", name="Data locations")).to_contain_text(ended["id"][-10:])
    page.get_by_text("Search unclassified data").click()
    expect(page.get_by_role("region", name="Unclassified data")).to_contain_text("note")
    press(page, "Export…")
    page.get_by_label("Reason", exact=True).fill("his letter")
    with zipfile.ZipFile(downloaded(page, "Export")) as archive:
        assert IBAN.encode() in archive.read("data.json")
    page.get_by_text("Access history").click()
    expect(page.get_by_role("region", name="Access history")).to_contain_text("his letter")

    press(page, "Place legal hold…")
    page.get_by_label("Name", exact=True).fill("case-17")
    page.get_by_label("Reason", exact=True).fill("court")
    press(page, "Create hold")
    press(page, "Erase…")
    expect(page.get_by_role("dialog")).to_contain_text(
        re.compile(r"in 1 execution.*Under legal hold \(case-17\)")
    )
    page.get_by_label("Reason", exact=True).fill("request of 3 March")
    page.get_by_label("Erase immediately").check()
    press(page, "Erase permanently")
    page.get_by_role("link", name="View legal holds").click()
    press(page, "Release legal hold case-17")
    press(page, "Release hold")
    page.get_by_text("No legal holds").wait_for()
    page.go_back()
    assert (
        json.loads(downloaded(page, "Download receipt").read_text())["receipt"]["erased"]["executions"] == 1
    )
    page.goto(f"/#/executions/{ended['id']}?step=pay")
    expect(page.get_by_role("region", name="output").locator(".mask")).to_contain_text("payment, erased")
    expect(page.get_by_role("button", name="Show values…")).to_have_count(0)


def test_a_retention_that_erases_data_is_saved_after_confirmation(page, admin):
    admin.send("PUT", "/v1/data/classes/location", {})
    admin.register("track", flow(step("a", "log", message="seen"), inputs={"town": {"class": "location"}}))
    admin.run("track", {"town": "Ulm"})
    page.goto("/#/privacy?tab=classes")
    page.get_by_role("row", name="location").get_by_role("button").click()
    page.get_by_label("Retention (days)").fill("0.000012")  # one second

    def expiring():
        return admin.send("PUT", "/v1/data/classes/location", {"keep_s": 1, "dry_run": True})["goes"][
            "executions"
        ]

    eventually(expiring, what="data that is older than a second")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("erases location data in 1 execution")
    page.get_by_label("Erase this data").check()
    press(page, "Save")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert {each["name"]: each["keep_s"] for each in admin.get("/v1/data/classes")["items"]}["location"] == 1


def test_a_permission_check_works_for_a_data_class(page, admin):
    admin.with_role("viewer", "billing")
    rule = '@id("bills") permit (principal, action == Action::"data:read", resource == Class::"payment");'
    admin.send("PUT", "/v1/access/rules", {"text": rule})
    page.goto("/#/access?tab=question&who=billing&permission=data:read&class=health")
    expect(page.get_by_role("status", name="Result")).to_contain_text("nor any rule allows this action")
    page.get_by_label("Data class").fill("payment")
    press(page, "Check")
    expect(page.get_by_role("status", name="Result")).to_contain_text("Allowed by rule bills")


def test_the_editor_stores_classification_tags_but_no_values_and_graphs_show_the_tags(page, admin):
    send = step("send", "http", url="https://api.bank.example/{{ input }}")
    admin.register("payout", flow(PAY, send, edges="pay>send", **CLASSIFICATION))
    page.goto("/#/workflows/payout")
    expect(page.locator('[data-id="send"] .about')).to_have_text(["payment", "to api.bank.example"])
    press(page, "personal")
    expect(page.locator(".carries")).to_have_count(0)

    ended = admin.run("refund", {"email": "xyzzy-cy@example.org", "iban": IBAN})
    page.goto(f"/#/editor/refund?version=1&execution={ended['id']}")
    page.get_by_label("Name of the input").first.fill("mail")
    press(page, "Details of iban")
    expect(page.get_by_role("textbox", name="Subject")).to_have_value("inputs.mail")
    page.get_by_role("checkbox", name="health").check()
    page.locator('[data-id="pay"]').click()
    show(page)
    expect(page.get_by_role("region", name="output of pay")).to_contain_text(IBAN)
    press(page, "Pin")
    press(page, "Run")
    expect(page.get_by_role("dialog").get_by_role("textbox", name="iban")).to_have_value("")
    page.keyboard.press("Escape")
    page.get_by_text("Personal data", exact=True).click()
    page.get_by_role("checkbox", name="none").check()
    press(page, "Save…")
    page.get_by_role("dialog").locator("footer .primary").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert IBAN not in json.dumps(admin.get("/v1/workflows/refund"))
    page.goto("/#/workflows/refund?against=1")
    expect(
        page.get_by_role("group", name="Data classification changes").get_by_role("listitem")
    ).to_contain_text(
        ["pay: not set → none", "inputs.email → inputs.mail", "iban: payment → health, payment"]
    )


def test_show_on_the_api_page_reruns_the_query_and_hide_masks_its_values(page, admin):
    started = admin.start(flow(PAY, **CLASSIFICATION), {"email": "xyzzy-api@example.org", "iban": IBAN})
    page.goto("/#/api")
    page.get_by_role("textbox", name="Document").focus()
    page.keyboard.press("Control+a")
    page.keyboard.insert_text(f'{{ execution(id: "{started["id"]}") {{ inputs }} }}')
    press(page, "Run")
    answer = page.get_by_role("region", name="the response")
    expect(answer).to_contain_text("[payment]")
    assert reads_of(admin, started) == []
    show(page)
    expect(answer).to_contain_text(IBAN)
    press(page, "Hide values")
    expect(answer).to_contain_text("[payment]")
