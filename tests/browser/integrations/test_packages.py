"""Tests packages, connections, and triggers in the console, on a node that blocks private addresses by default."""

from __future__ import annotations

import os
import re

import pytest
from playwright.sync_api import expect

from node.identity.master_keys import new_key_text
from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.editor_actions import choose, last_run, open_workflow, panel, press, step_on
from tests.browser.support.input_devices import Keys, Mouse
from tests.browser.support.login_link import log_in
from tests.packages.wheel_folders import wheels_of
from tests.support.nodes.cluster_process import running_cluster
from tests.support.samples.wheels import make_wheel
from tests.support.servers.ledger import ledger
from tests.support.servers.postgres import POSTGRES, Postgres, postgres

axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
pytestmark = pytest.mark.timeout(300)

MARKUP = "<img src=x alt=markup>"
KEY = "-----BEGIN-----\nxyzzy-xyzzy\n-----END-----\n"
ACME = f'''
import asyncio
from thaiyyal import Connection, Secret, step_type, trigger, Event, Progress

class Acme(Connection):
    """{MARKUP}"""
    key: Secret
    tries_max: int = 1
    async def test(self):
        return f"{{len(self.key.splitlines())}} lines, {{self.tries_max}} tries {MARKUP}"

@step_type("acme.greet", effect="pure")
async def greet(*, whom: str = "you") -> str:
    """Greets {MARKUP}"""
    return whom

@trigger("acme.knocks")
async def knocks():
    yield Event(1)

@trigger("acme.leaks")
async def leaks():
    yield Progress(warning="The broker has dropped the session. {MARKUP}")
    await asyncio.Event().wait()

for number in range(9):
    step_type(f"acme.other{{number}}")(lambda: None)
'''


@pytest.fixture(scope="module")
def cluster(browser, tmp_path_factory):
    key = tmp_path_factory.mktemp("keys") / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--allow-http", "--master-key-file", str(key))
    with running_cluster(tmp_path_factory.mktemp("packages"), voters=1, options=options) as running:
        yield running


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client() as found:
        yield found


@pytest.fixture(scope="module")
def acme(client, tmp_path_factory):
    """Add two versions of a package. In the second, the step has an extra field."""
    folder = tmp_path_factory.mktemp("acme")
    for version, source in {"1.0": ACME, "2.0": ACME.replace("*, ", "*, loudly: bool = False, ")}.items():
        client.packages.add([make_wheel(folder, "acme", source, version=version)])


@pytest.fixture
def page(browser, cluster):
    """A logged-in page. Teardown checks for script errors, and for secrets in URLs or browser storage."""
    address = cluster.leader().address
    context = browser.new_context(base_url=address, viewport={"width": 1400, "height": 900})
    context.set_default_timeout(WAIT_MS)
    page, errors, kept = context.new_page(), [], []
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on("request", lambda request: kept.append(request.url))
    log_in(page, login(address))
    page.get_by_role("heading", name="Executions").wait_for()
    yield page
    kept += [page.evaluate("JSON.stringify(sessionStorage)"), str(context.storage_state(indexed_db=True))]
    context.close()
    assert not errors
    assert not [each for each in kept if Postgres.password in each or "xyzzy" in each]


@pytest.fixture
def database():
    if POSTGRES is None:
        pytest.skip("no PostgreSQL: install postgresql")
    psycopg = pytest.importorskip("psycopg")
    with postgres() as server:
        place = {"host": "127.0.0.1", "port": server.port, "user": server.user, "password": server.password}
        with psycopg.connect(**place, autocommit=True) as session:
            session.execute("create table orders (id bigserial primary key, amount jsonb)")
            session.execute("""insert into orders (amount) values ('21'), ('"many"')""")
            yield session


def check_page(page):
    """Check that the page is accessible and contains no secret."""
    found = axe.Axe().run(page).response["violations"]
    assert [f"{one['id']}: {one['nodes'][0]['html']}" for one in found] == []
    assert not re.search(f"{Postgres.password}|xyzzy", page.content())


def outcome(within):
    return within.get_by_role("status", name="Test result")


def fact(page, name):
    return page.locator(".fact", has=page.get_by_text(name, exact=True)).locator("dd")


def add_package(page, wheels):
    page.get_by_role("link", name="Integrations").click()
    press(page, "Upload package")
    page.get_by_label("Wheels").set_input_files(list(wheels.glob("thaiyyal_*")))
    press(page, "Upload")
    expect(page.get_by_role("alert")).to_contain_text("psycopg")
    page.get_by_label("Wheels").set_input_files(list(wheels.glob("*.whl")))
    press(page, "Upload")
    expect(page.get_by_role("region", name="Nodes")).to_contain_text("Ready")
    query = page.get_by_role("article", name="postgres.query")
    query.get_by_text("Fields").click()
    expect(query.get_by_role("row", name="sql")).to_contain_text("code, required")
    check_page(page)


def connect(page, port):
    hand, dialog = Mouse(page), page.get_by_role("dialog")
    press(page, "Create connection")
    typed = {"Name": "shop", "Host *": "127.0.0.1", "Port": f"{port}", "Password": "not-the-one"}
    for label, text in (typed | {"Database *": Postgres.database, "User *": Postgres.user}).items():
        hand.field(label).fill(text)
    hand.pick("TLS", "off")
    hand.press("Test connection")
    expect(outcome(dialog)).to_contain_text("Failed")
    hand.press(f"Save and allow 127.0.0.1:{port}")
    expect(hand.field("Password")).to_have_attribute("aria-invalid", "true")
    expect(hand.field("Password")).to_be_focused()
    hand.field("Password").fill(Postgres.password)
    hand.press("Test connection")
    expect(outcome(dialog)).to_contain_text(re.compile("Connected from .* PostgreSQL"))
    check_page(page)
    hand.press("Save")
    expect(page.get_by_role("region", name="Allowed")).to_contain_text(f"127.0.0.1:{port}")


def build_workflow(page):
    hand = Mouse(page)
    page.goto("/#/editor?draft=new")
    hand.declare("amount", "number")
    page.get_by_label("Find a type of step").fill("postgres query")
    page.keyboard.press("Enter")
    hand.pick("Connection *", "shop")
    hand.press("Test")
    expect(outcome(page)).to_contain_text("Connected")
    hand.field("SQL *").fill("select {{ inputs.amount }}")
    expect(hand.field("SQL *")).to_have_attribute("aria-invalid", "true")
    hand.field("SQL *").fill("select %(amount)s * 2 as twice")
    hand.press("Add to Parameters")
    page.keyboard.type("amount")
    hand.field("Value of amount").fill("{{ inputs.amount }}")
    check_page(page)

    hand.add("expression", "expression", "twice")
    expect(page.get_by_role("treeitem", name="rows array")).to_be_visible()  # though nothing has run
    hand.write("Expression *", "node.postgres_query.ro")
    page.get_by_role("option", name=re.compile("^rows")).click()
    page.keyboard.insert_text("[0].twice")
    hand.press("Save…")
    hand.field("Workflow ID").fill("order")
    hand.press("Save")
    expect(page).to_have_url(re.compile("workflows/order"))


def create_trigger(page):
    hand = Mouse(page)
    page.goto("/#/integrations/thaiyyal-postgres")
    page.get_by_role("link", name="Create trigger").click()
    hand.field("Name").fill("orders")
    hand.pick("Workflow", "order")
    hand.pick("Connection *", "shop")
    hand.field("Table *").fill("orders")
    hand.field("Start position").fill("earliest")
    hand.press("Edit connection shop")
    hand.press("Save")  # submits the connection's form, not the schedule's
    expect(page.get_by_role("dialog")).to_have_count(0)
    hand.press("Dry run")
    coming = page.get_by_role("complementary", name="Next messages")
    expect(coming.locator(".status")).to_have_text(["would start", "rejected"])
    check_page(page)
    hand.press("Create")


def test_from_a_package_to_the_execution_of_a_message(page, database, tmp_path):
    add_package(page, wheels_of("postgres", tmp_path))
    connect(page, database.info.port)
    build_workflow(page)
    create_trigger(page)

    hand = Mouse(page)
    expect(fact(page, "Rejected")).to_have_text("1")
    expect(page.get_by_role("group", name="Consumers")).to_contain_text("reading")
    check_page(page)
    log = page.get_by_role("complementary", name="Log")
    log.get_by_role("listitem").filter(has_text="completed").get_by_role("link").click()
    step_on(page, "twice").click()
    expect(page.locator(".panel .number").first).to_have_text("42")
    page.goto("/#/triggers")
    expect(page.get_by_role("row", name="orders")).to_contain_text("1 rejected")
    hand.press("orders", "link")
    page.get_by_role("region", name="Rejected messages").get_by_role("link").click()
    expect(page.get_by_role("tabpanel")).to_contain_text("many")
    hand.press("Fork…")
    hand.field("Inputs").fill(hand.field("Inputs").input_value().replace('"many"', "4"))
    hand.press("Fork")
    expect(page.locator(".top .status")).to_have_text("completed")

    page.goto("/#/triggers/orders?edit=1")
    page.get_by_label("amount").fill("{{ schedule.event.id }}")
    hand.field("Table *").fill("public.orders")
    hand.press("Save")
    page.get_by_label("Read positions").select_option("keep")
    hand.press("Save")
    page.get_by_role("button", name="Replay").click()
    page.get_by_role("button", name="Replay", exact=True).click()
    expect(page.locator(".top .status")).to_have_text("completed")
    page.go_back()
    expect(page.get_by_role("link", name="Replayed")).to_be_visible()
    hand.press("Reset position…")
    hand.pick("Start position", "earliest")
    hand.press("Reset position")
    expect(fact(page, "Messages")).to_have_text("4")

    hand.press("shop", "link")
    expect(page.get_by_role("region", name="Used by").get_by_role("link")).to_have_text(["order", "orders"])
    page.get_by_role("button", name="Remove 127.0.0.1").click()
    page.get_by_role("button", name="Remove", exact=True).click()
    expect(page.get_by_text("Last error")).to_be_visible()
    check_page(page)
    hand.press("Delete connection")
    page.get_by_label("Delete even though it is in use").check()
    hand.press("Delete")
    expect(page.get_by_role("heading", name="Connections")).to_be_visible()
    page.goto("/#/triggers/orders")
    expect(fact(page, "Status")).to_have_text("failing")


def test_a_trigger_without_positions_has_a_setting_for_identical_messages(page, client, acme):
    nodes = [{"id": "a", "type": "expression", "data": {"expression": "1"}}]
    client.register_workflow({"language": 2, "nodes": nodes, "edges": []}, workflow_id="door")
    client.schedules.put("knocks", {"workflow": "door", "when": {"acme.knocks": {}, "prefetch": 1}})
    for shown, chosen, saved in (("", "true", True), ("true", "false", False), ("false", "", None)):
        page.goto("/#/triggers/knocks?edit=1")
        page.reload()  # so that the form shows what was stored
        field = page.get_by_label("Messages without IDs can be identical")
        expect(field).to_have_value(shown)
        field.select_option(chosen)
        Mouse(page).press("Save")
        expect(field).to_have_count(0)
        assert client.schedules.get("knocks").definition["when"].get("equal_messages") is saved
    client.schedules.delete("knocks")


def test_a_possible_loss_of_messages_is_shown_until_it_is_cleared(page, client, acme):
    nodes = [{"id": "a", "type": "expression", "data": {"expression": "1"}}]
    client.register_workflow({"language": 2, "nodes": nodes, "edges": []}, workflow_id="meter")
    client.schedules.put("readings", {"workflow": "meter", "when": {"acme.leaks": {}}})
    page.goto("/#/triggers")
    expect(page.get_by_role("row", name="readings")).to_contain_text("may have lost messages")
    page.get_by_role("link", name="readings").click()
    loss = page.get_by_role("region", name="Possible message loss")
    expect(loss).to_contain_text(f"The broker has dropped the session. {MARKUP}")
    check_page(page)
    press(loss, "Clear…")
    press(page, "Clear warning")
    expect(loss).to_have_count(0)
    assert client.schedules.get("readings").trigger.possible_loss is None
    client.schedules.delete("readings")


def test_a_workflow_keeps_its_package_version_until_it_is_upgraded(page, client, acme):
    greeting = {"language": 2, "nodes": [{"id": "greet", "type": "acme.greet", "data": {}}], "edges": []}
    client.register_workflow(greeting | {"packages": {"acme": "1.0"}}, workflow_id="greeting")
    hand = Mouse(page)

    def saved():
        hand.press("Save…")
        hand.press("Save")
        expect(page).to_have_url(re.compile("workflows/greeting"))
        return client.get_workflow("greeting").payload["packages"]

    page.goto("/#/editor/greeting")
    expect(panel(page)).to_contain_text("Version 2.0 is available")
    types = page.get_by_role("group", name="Types")
    press(types, "acme")
    expect(types.get_by_role("button", name="acme.greet")).to_have_accessible_description(
        re.compile(re.escape(MARKUP))
    )
    choose(page, "greet")
    hand.field("Whom").fill("Ann")
    expect(hand.field("Loudly")).to_have_count(0)
    assert saved() == {"acme": "1.0"}

    page.goto("/#/editor/greeting")
    choose(page, "greet")
    hand.press("Upgrade to 2.0")
    hand.pick("Loudly", "true")
    assert saved() == {"acme": "2.0"}

    page.goto("/#/integrations/acme")
    expect(page.get_by_role("article", name="acme.greet")).to_contain_text(MARKUP)
    hand.press("1.0", "link")
    expect(page.get_by_role("link", name="greeting@1")).to_be_visible()
    hand.press("Uninstall this version")
    expect(page.get_by_role("button", name="Uninstall", exact=True)).to_be_disabled()
    page.get_by_label("Permanently delete the old workflow versions").check()
    hand.press("Uninstall")
    expect(page.get_by_role("listitem", name="acme")).to_contain_text("2.0")
    assert client.get_workflow("greeting").payload["packages"] == {"acme": "2.0"}


def test_a_key_stays_intact_and_hidden_and_a_viewer_has_read_only_access(page, client, acme):
    page.set_viewport_size({"width": 390, "height": 800})
    page.emulate_media(color_scheme="dark")
    hand = Keys(page)
    page.keyboard.type("go")
    hand.press("Create connection")
    hand.write("Name", "keyed")
    hand.field("Type").select_option("acme")
    file = {"name": "id_acme", "mimeType": "text/plain", "buffer": KEY.encode()}
    page.locator(".secret [type=file]").set_input_files(file)
    expect(page.get_by_text("id_acme")).to_be_visible()
    hand.write("Tries max", "1.5\n")
    expect(hand.field("Tries max")).to_have_accessible_description(re.compile("whole number"))
    check_page(page)
    hand.write("Tries max", "2\n")
    expect(page.get_by_role("heading", name="keyed", exact=True)).to_be_visible()
    hand.press("Edit")
    expect(hand.field("Key *")).to_have_value("")
    hand.write("Tries max", "3\n")
    expect(page.get_by_role("dialog")).to_have_count(0)
    hand.press("Test connection")
    expect(outcome(page)).to_contain_text(f"3 lines, 3 tries {MARKUP}")

    log_in(page, f"/#/login?token={client.access.create_token('fay', role='viewer').text}")
    expect(page.locator(".who")).to_contain_text("fay")
    for place in ("connections", "connections/keyed", "integrations", "integrations/acme"):
        page.goto(f"/#/{place}")
        expect(page.locator("main h1")).to_have_text(place.split("/")[-1], ignore_case=True)
        expect(page.get_by_role("main")).to_contain_text("acme")
        buttons = page.get_by_role("main").get_by_role("button")
        expect(buttons).to_have_text(["Installed only"] if place == "integrations" else [])
        assert page.get_by_role("main").evaluate("(main) => main.scrollWidth <= main.clientWidth")


def test_an_http_step_gets_the_connection_that_it_names(page):
    hand = Mouse(page)
    page.goto("/#/editor?draft=new")
    ask = {"id": "ask", "type": "http", "data": {"client": "billing", "url": "bills"}}
    open_workflow(page, {"language": 2, "nodes": [ask], "edges": []})
    choose(page, "ask")
    expect(hand.field("Connection")).to_have_attribute("aria-invalid", "true")
    with ledger() as service:
        hand.press("New connection")
        expect(hand.field("Name")).to_have_value("billing")
        hand.field("Base URL *").fill(service.url("v1"))
        hand.field("Token").fill("xyzzy-token")
        hand.press("Save")
        expect(page.get_by_role("dialog")).to_have_count(0)
        hand.press("Test")
        outcome(page).get_by_role("button", name="Allow 127.0.0.1").click()
        expect(outcome(page)).to_contain_text("Connected")
        expect(hand.field("Connection")).to_have_attribute("aria-invalid", "false")
        page.keyboard.press("Control+Enter")
        expect(last_run(page)).to_have_text("completed")
