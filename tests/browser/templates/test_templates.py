"""Tests templates and imports in the console, on a fresh node."""

from __future__ import annotations

import hmac
import json
import os
import re
import zipfile
from pathlib import Path

import pytest
from playwright.sync_api import expect

from cli.templates.catalogue_folders import files_to_send, write_catalogue_index
from node.identity.master_keys import new_key_text
from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.editor_actions import panel, press, step_on
from tests.browser.support.input_devices import Keys, Mouse
from tests.browser.support.login_link import log_in
from tests.features.templates.example_templates import chain, greeting, put, set_step, values_of
from tests.support.nodes.cluster_process import running_cluster
from tests.support.samples.wheels import make_wheel
from tests.support.servers.ledger import ledger
from tests.support.system.ssh_keys import Key
from thaiyyal import ApiError

axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
pytestmark = pytest.mark.timeout(300)

MARKUP = "<img src=x alt=markup>"
PHONE = {"width": 390, "height": 800}
N8N = Path(__file__).parents[2] / "data" / "importing" / "n8n" / "workflows"
DROP = """(canvas, [name, text]) => {
    const dataTransfer = new DataTransfer()
    dataTransfer.items.add(new File([text], name))
    canvas.dispatchEvent(new DragEvent("drop", {dataTransfer, bubbles: true, cancelable: true}))
}"""


@pytest.fixture(scope="module")
def cluster(browser, tmp_path_factory):
    key = tmp_path_factory.mktemp("keys") / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--allow-http", "--allow-localhost", "--master-key-file", str(key))
    with running_cluster(tmp_path_factory.mktemp("templates"), voters=1, options=options) as running:
        yield running


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client() as found:
        yield found


@pytest.fixture
def page(browser, cluster):
    """A logged-in page. Teardown checks that no script failed."""
    address = cluster.leader().address
    context = browser.new_context(base_url=address, viewport={"width": 1400, "height": 900})
    context.set_default_timeout(WAIT_MS)
    page, errors = context.new_page(), []
    page.on("pageerror", lambda error: errors.append(str(error)))
    log_in(page, login(address))
    page.get_by_role("heading", name="Executions").wait_for()
    yield page
    context.close()
    assert not errors


def check_page(page):
    """Check that the page is accessible, fits its window, and renders no text as HTML."""
    found = axe.Axe().run(page).response["violations"]
    assert [f"{one['id']}: {one['nodes'][0]['html']}" for one in found] == []
    assert page.locator("main").evaluate("(main) => main.scrollWidth <= main.clientWidth")
    expect(page.get_by_alt_text("markup")).to_have_count(0)


def catalogue_files(folder, key=None, **templates):
    for name, files in templates.items():
        put(folder, name, files)
    write_catalogue_index(folder, private_key=key)
    return files_to_send(folder)


def test_a_template_is_found_tested_used_and_run_by_keyboard(page, client):
    keys, cards = Keys(page), page.get_by_role("list", name="Templates").get_by_role("heading")
    page.keyboard.type("gt")
    expect(cards.nth(20)).to_be_attached()
    page.get_by_role("group", name="System").get_by_role("button", name="postgres").click()
    expect(cards.filter(has_text="shopping basket")).to_have_count(0)
    expect(cards.filter(has_text="rows as a spreadsheet")).to_have_count(1)
    check_page(page)
    keys.press("Ready to run")
    keys.press("Show all templates", "link")
    page.keyboard.type("/basket discount")
    expect(page).to_have_url(re.compile(r"q=basket\+discount"))
    page.reload()
    expect(cards).to_have_text(["Price a shopping basket and apply a discount"])
    keys.use(cards.get_by_role("link"))

    keys.press("Run test")
    values = page.get_by_role("region", name="Values")
    expect(page.get_by_text("Test passed")).to_be_visible()
    keys.enter(page.get_by_label("State after step"))
    page.keyboard.press("Home")
    expect(page.locator(".step.is-completed")).to_have_count(0)
    page.keyboard.press("ArrowRight")
    expect(page.locator(".step.is-completed")).to_have_count(1)
    keys.use(step_on(page, "basket"))
    expect(values.get_by_role("heading", level=2)).to_contain_text("basket")
    expect(values.get_by_role("region", name="Output")).to_be_visible()
    check_page(page)

    keys.press("Use template")
    keys.write("Workflow ID", "first")
    keys.write("Discount", "7")
    expect(keys.field("Discount")).to_have_attribute("aria-invalid", "true")
    keys.write("Discount", "0.25")
    keys.press("Test with sample data")
    expect(page.get_by_role("list", name="Samples")).to_contain_text("Sample big passed")
    keys.press("Create workflow")
    keys.press("Open workflow", "link")
    expect(page.get_by_role("group", name="Source template")).to_contain_text("built-in/order")
    keys.press("Start…")
    keys.press("Start")
    expect(page.locator(".top .status")).to_have_text("completed")
    assert client.get_workflow("first").payload["_template"]["answers"] == {"discount": 0.25}


def test_a_template_is_tested_without_its_packages_and_the_wizard_offers_to_install_them(page):
    page.goto("/#/templates/orders-to-sheet")
    expect(page.locator(".readme pre")).to_contain_text("create table orders")
    press(page, "Run test")
    expect(page.get_by_text("Test passed")).to_be_visible()
    step_on(page, "read").click()
    expect(page.get_by_role("region", name="Output (sample data)")).to_be_visible()
    page.set_viewport_size(PHONE)
    page.emulate_media(color_scheme="dark")
    press(page, "Use template")
    expect(page.get_by_role("button", name="Install PostgreSQL")).to_be_visible()
    check_page(page)
    press(page, "Create workflow")
    expect(page.get_by_role("alert")).to_contain_text("the cluster has no package thaiyyal-postgres")


def test_the_wizard_makes_the_connection_the_secret_the_called_workflow_and_the_schedule(
    page, client, tmp_path
):
    request = {"client": "shop", "url": "/stock", "headers": {"X-Key": "{{ secrets.SHOP_KEY }}"}}
    steps = [
        {"id": "ask", "type": "http", "data": request},
        {"id": "greet", "type": "sub_workflow", "data": {"workflow_id": "hello"}},
    ]
    about = {
        "title": f"Stock {MARKUP}",
        "description": MARKUP,
        "parameters": {"service": {"at": "ask.client", "type": "string", "title": "Service"}},
        "schedule": {"when": {"cron": "0 2 1 1 *"}},
    }
    stock = {"workflow.json": chain(*steps), "template.json": about}
    client.catalogues.add("shop", "shop", files=catalogue_files(tmp_path, stock=stock, hello=greeting()))
    page.goto("/#/templates?catalogue=shop")
    expect(page.get_by_text("shop, not signed")).to_have_count(2)
    page.get_by_role("link", name=about["title"]).click()
    press(page, "Use template")
    top = page.get_by_role("dialog").last
    with ledger() as sink:
        press(page, "New connection")
        top.get_by_label("Base URL").fill(sink.url("").rstrip("/"))
        press(top, "Test connection")
        expect(top.get_by_label("Test result")).to_contain_text(re.compile("Connected|Failed"))
        press(top, "Save")
        expect(page.get_by_role("dialog")).to_have_count(1)
        press(page, "Create secret SHOP_KEY")
        press(top, "Close")  # closes only the top dialog
        press(page, "Create secret SHOP_KEY")
        top.get_by_label("Value", exact=True).fill("xyzzy-xyzzy")
        press(top, "Save")
        expect(page.get_by_role("dialog")).to_have_count(1)
        press(page, "Create workflow hello")
        top.get_by_label("Word").fill("Ahoy")
        press(top, "Test with sample data")
        expect(top.get_by_role("list", name="Samples")).to_contain_text("different result with your values")
        press(top, "Create workflow")
        expect(page.get_by_role("dialog")).to_have_count(1)
        expect(page.get_by_role("list", name="Missing requirements")).to_have_count(0)
        top.get_by_label("Create the schedule").check()
        press(top, "Create workflow")
        page.get_by_role("link", name="Open schedule").click()
        expect(page.get_by_role("heading", name="stock", exact=True)).to_be_visible()
        assert client.run(workflow_id="stock").final_output["value"]["text"] == "Ahoy world!"


def test_a_template_that_is_used_again_replaces_its_schedule(page, client, tmp_path):
    template = greeting()
    template["template.json"] = {"title": "Daily", "schedule": {"when": {"cron": "0 3 1 1 *"}}}
    client.catalogues.add("again", "again", files=catalogue_files(tmp_path, daily=template))
    client.register_workflow(chain(set_step("old", text="old")), workflow_id="daily")
    client.schedules.put("daily", {"workflow": "daily", "when": {"cron": "0 9 2 2 *"}})
    page.goto("/#/templates/again/daily")
    press(page, "Use template")
    page.get_by_label("Replace version 1 of daily").check()
    page.get_by_label("Replace the schedule daily").check()
    expect(page.get_by_role("dialog")).to_contain_text("cron 0 3 1 1 * (UTC)")
    press(page, "Create workflow")
    expect(page.get_by_role("link", name="Open schedule")).to_be_visible()
    assert client.schedules.get("daily").definition["when"]["cron"] == "0 3 1 1 *"


def test_a_template_with_a_signed_webhook_gets_its_secret_and_ends_with_a_working_url(page, client, tmp_path):
    template = greeting()
    template["template.json"] = {"title": "Push", "schedule": {"when": {"hook": True, "signed": "github"}}}
    client.catalogues.add("hooks", "hooks", files=catalogue_files(tmp_path, **{"on-push": template}))
    page.goto("/#/templates/hooks/on-push")
    press(page, "Use template")
    create_secret = page.get_by_role("button", name="Create secret hook_on_push")
    create_secret.click()
    page.get_by_label("Value", exact=True).fill("xyzzy-xyzzy")
    press(page, "Save")
    expect(create_secret).to_have_count(0)
    press(page, "Create workflow")
    url = page.get_by_role("group", name="Webhook URL").get_by_text("/v1/hooks/").inner_text()
    check_page(page)
    signature = hmac.new(b"xyzzy-xyzzy", b"{}", "sha256").hexdigest()
    headers = {"X-Hub-Signature-256": f"sha256={signature}", "Content-Type": "application/json"}
    assert page.request.post(url, data=b"{}", headers=headers).status == 202


def test_an_update_prompts_on_conflict_keeps_local_changes_and_can_be_undone(page, client, tmp_path):
    template, mouse = greeting(), Mouse(page)
    client.catalogues.add("team", "team", files=catalogue_files(tmp_path, greeting=template))
    client.templates.use("team/greeting", workflow_id="greet")
    mine = client.get_workflow("greet").payload
    values_of(mine, "words").update(unit="lb", colour="red")
    client.register_workflow(mine, workflow_id="greet")
    values_of(template["workflow.json"], "words").update(unit="g", size=3)
    template["template.json"]["version"] = "2.0"
    client.catalogues.refresh("team", files=catalogue_files(tmp_path, greeting=template))

    page.goto("/#/workflows/greet")
    origin, dialog = page.get_by_role("group", name="Source template"), page.get_by_role("dialog")
    expect(origin).to_contain_text("Version 2.0 is available")
    mouse.press("Update…")
    expect(dialog.get_by_role("region", name="Your changes")).to_contain_text("colour")
    expect(dialog.get_by_role("button", name="Update")).to_be_disabled()
    dialog.get_by_role("group", name="words.data.values.unit").get_by_label("Template").check()
    expect(dialog.get_by_role("list", name="Samples")).to_have_text("Sample ann passed")
    expect(dialog.get_by_role("region", name="Merged workflow")).to_contain_text(re.compile("unit.*lb.*g"))
    check_page(page)
    mouse.press("Update")
    expect(page.get_by_role("region", name="Changes", exact=True)).to_contain_text("Version 2 → 3")
    merged = values_of(client.get_workflow("greet").payload, "words")
    assert merged == {"word": "Hello", "mark": "!", "unit": "g", "colour": "red", "size": 3}

    mouse.press("Undo update…")
    mouse.press("Roll back to version 2")
    expect(origin).to_contain_text("Version 2.0 is available")
    assert client.get_workflow("greet").payload == mine
    mouse.press("Update…")
    dialog.get_by_label("Yours").check()
    mouse.press("Update")
    expect(dialog).to_have_count(0)
    assert values_of(client.get_workflow("greet").payload, "words") == merged | {"unit": "lb"}


def test_a_withdrawal_and_a_rejected_refresh_are_reported_and_the_editor_keeps_the_origin(
    page, client, tmp_path
):
    template = greeting()
    client.catalogues.add("old", "old", files=catalogue_files(tmp_path, greeting=template))
    client.templates.use("old/greeting", workflow_id="wave")
    origin = client.get_workflow("wave").payload["_template"]
    page.goto("/#/editor/wave")
    step_on(page, "line").click()
    Mouse(page).write("ID", "sentence")
    page.keyboard.press("Enter")
    expect(step_on(page, "sentence")).to_be_visible()
    press(page, "Save…")
    press(page, "Save")
    expect(page.get_by_text("version 2", exact=True).first).to_be_visible()
    assert client.get_workflow("wave").payload["_template"] == origin

    why = template["template.json"]["withdrawn"] = f"It greets twice {MARKUP}"
    files = catalogue_files(tmp_path, greeting=template)
    client.catalogues.refresh("old", files=files)
    expect(page.get_by_role("group", name="Source template")).to_contain_text(
        f"The template was withdrawn: {why}"
    )
    page.goto("/#/workflows")
    expect(page.get_by_role("row", name="wave")).to_contain_text(why)
    with pytest.raises(ApiError):
        client.catalogues.refresh("old", files=files | {"greeting/workflow.json": b"{}"})
    page.goto("/#/templates?catalogue=old")
    expect(page.get_by_text("The last refresh of the catalogue old failed")).to_be_visible()
    check_page(page)
    page.get_by_role("link", name="Greet somebody").click()
    expect(page.get_by_role("button", name="Use template")).to_be_disabled()


def test_a_signed_catalogue_comes_page_by_page_and_the_wizard_notices_an_added_package(
    page, client, tmp_path
):
    key, hello = Key(tmp_path / "key"), {"id": "hello", "type": "acme.hello"}
    template = {"workflow.json": chain(hello), "template.json": {"title": "Hello"}}
    files = catalogue_files(
        tmp_path / "many", key.path, **{f"hello-{number}": template for number in range(40)}
    )
    client.catalogues.add("many", "many", files=files, key=key.public)
    page.set_viewport_size(PHONE)
    page.goto("/#/templates?catalogue=many")
    press(page, "Show more")
    expect(page.get_by_title(key.fingerprint)).to_have_count(40)
    page.get_by_role("link", name="Hello").last.click()
    expect(step_on(page, "hello")).to_be_in_viewport(ratio=1)
    press(page, "Use template")
    lacks = page.get_by_role("list", name="Missing requirements")
    expect(lacks).to_contain_text("The acme integration is not installed")
    source = "from thaiyyal import step_type\nstep_type('acme.hello', effect='pure')(lambda: 1)\n"
    client.packages.add([make_wheel(tmp_path, "acme", source, version="1.0")])
    expect(lacks).to_have_count(0)


def test_a_dropped_file_of_n8n_is_imported_and_its_report_leads_to_the_steps(page, client):
    flows = json.loads((N8N / "sub-workflows.json").read_text())
    start = {"name": "Start", "type": "n8n-nodes-base.manualTrigger", "parameters": {}}
    post = {"name": f"Post {MARKUP}", "type": "n8n-nodes-base.mastodon", "parameters": {"text": "sold out"}}
    edges = {"Start": {"main": [[{"node": post["name"], "type": "main", "index": 0}]]}}
    flows.append({"id": "posting", "name": "Posting", "nodes": [start, post], "connections": edges})
    page.goto("/#/editor?draft=new")
    page.locator(".canvas").evaluate(DROP, ["other.json", '{"jobs": {}}'])
    expect(page.get_by_text("not a workflow of a supported engine")).to_be_visible()
    page.locator(".canvas").evaluate(DROP, ["flows.json", json.dumps(flows)])
    report = page.get_by_role("region", name="Import report")
    expect(report.get_by_role("status")).to_contain_text("1 not carried over")
    workflows = report.get_by_label("Imported workflow")
    main = workflows.input_value()
    press(report, post["name"])
    expect(workflows).not_to_have_value(main)
    expect(panel(page).get_by_label("Type", exact=True)).to_have_value("fail")
    expect(panel(page).get_by_role("region", name="Original source")).to_contain_text("sold out")
    check_page(page)
    page.keyboard.press("Escape")  # closes the step view, which covers the report
    with page.expect_download() as download:
        press(report, "Download all")
    with zipfile.ZipFile(download.value.path()) as archive:
        assert json.loads(archive.read(f"{main}.json"))["workflow_id"] == main
        assert len(archive.namelist()) == len(flows)

    other = workflows.input_value()
    press(page, "Save…")
    press(page, "Save")
    expect(page).to_have_url(re.compile(f"workflows/{other}"))
    sources = [step.get("_source", {}) for step in client.get_workflow(other).payload["nodes"]]
    assert post["parameters"] in [each.get("parameters") for each in sources]
    page.goto("/#/editor?draft=new")
    workflows.select_option(main)
    expect(page.locator(".react-flow__node").first).to_be_visible()
