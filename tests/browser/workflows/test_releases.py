"""Tests canary releases, rollbacks, and execution migrations in the console."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from tests.browser.conftest import Scene
from tests.browser.editor.test_drafts import is_accessible, numbers, value
from tests.browser.support.editor_actions import choose, open_workflow, panel, press, step_on
from tests.browser.support.input_devices import Keys
from tests.browser.support.users import TenantUsers, logged_in_users, payout
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually
from thaiyyal.errors import ApiError

pytestmark = [pytest.mark.shard("editor"), pytest.mark.timeout(180)]

_TENANTS = itertools.count(1)
FAILING = {
    "language": 2,
    "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1 / inputs.nothing"}}],
    "edges": [],
}


@pytest.fixture
def people(browser: Browser, studio: Scene) -> Iterator[TenantUsers]:
    with logged_in_users(browser, studio, f"releases-{next(_TENANTS)}") as running:
        yield running


def at(people: TenantUsers, name: str, address: str) -> Page:
    page = people.page(name)
    page.locator(".who").wait_for(state="attached")
    page.goto(f"/#/{address}")
    return page


def part(page: Page, name: str) -> Locator:
    return page.get_by_role("region", name=name, exact=True)


def fact(within: Page | Locator, name: str) -> Locator:
    return within.locator(f".fact:has(dt:text-is('{name}')) dd").first


def register(people: TenantUsers, workflow: dict[str, Any], *, hold: bool = False) -> None:
    people.client.register_workflow(workflow, workflow_id="order", stage=hold)


def open_save_dialog(page: Page) -> Locator:
    press(page, "Save…")
    return page.get_by_role("dialog")


def test_a_release_of_a_failing_version_is_shown_to_roll_back(people: TenantUsers) -> None:
    register(people, numbers(a=1))
    register(people, FAILING, hold=True)
    page = at(people, "art", "workflows/order")
    expect(part(page, "Versions").get_by_role("listitem")).to_contain_text(["2staged", "1live"])
    hand = Keys(page)
    hand.press("Release…")
    hand.write("Stages", "50%")
    hand.write("Minimum executions", "5")
    hand.write("Reason", "<b>new</b> tax")
    is_accessible(page, "dialog")
    hand.press("Release")
    release = part(page, "Release")
    old, new = (release.get_by_role("group", name=name) for name in ("Old version", "New version"))
    expect(new).to_contain_text(re.compile(r"version 2, 50\s% of new executions.*No data"))
    expect(release).to_contain_text(re.compile("waiting for", re.IGNORECASE))

    for _ in range(60):
        people.client.start(workflow_id="order")
    expect(release.locator(".status")).to_have_text("rolled back")
    expect(fact(old, "Failures")).to_have_text("0")
    side = people.client.releases.labels("order").release.new  # some may have been running at the verdict
    expect(new).to_contain_text(re.compile(rf"{side.analyzed} failed.* to {side.interval[1] * 100:.3g}\s%"))
    expect(part(page, "Versions").get_by_role("listitem")).to_contain_text(["2rolled back", "1live"])
    moves = part(page, "Label history").get_by_role("listitem")
    expect(moves.first).to_contain_text(
        re.compile("rolled back automatically from version 2 to 1.*by the cluster")
    )
    expect(moves.nth(1)).to_contain_text("by art: <b>new</b> tax")
    page.emulate_media(color_scheme="dark")
    is_accessible(page, "main")

    page.goto("/#/editor/order?version=2")
    dialog = open_save_dialog(page)
    expect(dialog).to_contain_text("based on version 2, which was rolled back")
    press(dialog, "Save")
    expect(page.get_by_text("which was rolled back. Version 1 is still live")).to_be_visible()


@pytest.mark.smoke
def test_a_release_is_paused_resumed_and_rolled_back_once_by_authorized_users(people: TenantUsers) -> None:
    for amount in 1, 2, 3:
        register(people, numbers(a=amount), hold=amount == 3)
    people.client.releases.release("order", version=3, steps=[5, 100])
    fay, otto, art = (at(people, name, "workflows/order") for name in ("fay", "otto", "art"))
    otto.set_viewport_size({"width": 380, "height": 740})
    expect(part(fay, "Release").get_by_role("button")).to_have_text(["View changes"])
    expect(part(otto, "Release").get_by_role("button")).to_have_text(["View changes", "Pause…", "Roll back…"])
    assert otto.locator("main").evaluate("main => main.scrollWidth <= main.clientWidth")
    fay.goto("/#/workflows")
    expect(fay.get_by_role("gridcell", name="2 releasing 3")).to_be_visible()
    press(otto, "Pause…")
    press(otto, "Pause")
    for status, action, button in (
        ("paused", "Resume…", "Resume"),
        ("running", "Advance…", "Advance to 100 %"),
    ):
        expect(part(art, "Release").locator(".status")).to_have_text(status)
        press(art, action)
        press(art, button)

    press(art, "Start…")  # on the page of version 2
    press(art, "Start")
    expect(fact(art, "Version")).to_have_text("3live")
    art.go_back()

    for page in otto, art:
        press(page, "Roll back…")
        page.get_by_label("Reason").fill("wrong tax")
    press(otto, "Roll back to version 2")
    expect(part(otto, "Release").locator(".status")).to_have_text("rolled back")
    expect(part(otto, "Label history")).to_contain_text("by otto: wrong tax")
    press(art, "Roll back to version 2")
    expect(art.get_by_role("dialog").get_by_role("alert")).to_be_visible()
    assert people.client.get_workflow("order").version == 2


def test_a_release_that_needs_approval_is_shown_as_pending(people: TenantUsers) -> None:
    people.client.register_workflow(payout(2), workflow_id="payout", stage=True)
    page = at(people, "art", "workflows/payout")
    press(page, "Release…")
    press(page, "Release")
    page.get_by_role("dialog").get_by_role("link", name="Request").click()
    expect(part(page, "Changes")).to_contain_text("1 field changed")
    assert people.client.releases.labels("payout").release is None


def test_a_label_is_made_started_and_named_by_a_schedule(people: TenantUsers) -> None:
    register(people, numbers(a=1))
    register(people, numbers(a=2) | {"inputs": {"customer": {"type": "string"}}}, hold=True)
    page = at(people, "art", "workflows/order")
    version = page.get_by_label("Version", exact=True)
    for name in "typo", "staging":
        press(page, "Create label…")
        page.get_by_label("Name").fill(name)
        version.select_option("2")
        press(page, "Create label")
    press(page, "Remove typo")
    press(page, "Remove label")
    expect(part(page, "Labels").locator("b")).to_have_text(["live", "staging"])
    press(page, "Start…")
    version.select_option("staging")
    page.get_by_label("customer").fill("acme")
    press(page, "Start")
    expect(fact(page, "Version")).to_have_text("2staging")

    page.goto("/#/triggers?new=1")
    page.get_by_label("Name", exact=True).fill("nightly")
    page.get_by_label("Workflow", exact=True).select_option("order")
    version.select_option("staging")
    page.get_by_label("customer").fill("acme")
    page.keyboard.press("Control+Enter")
    page.get_by_role("link", name="order@staging").click()
    expect(page.locator(".top")).to_contain_text("version 2")


def test_executions_migrate_after_a_dry_run_and_their_past_shows_the_old_graph(people: TenantUsers) -> None:
    def ending(last: str, first: str = "amount") -> dict[str, Any]:
        amount, paid = payout(1)["nodes"]
        edges = [{"source": first, "target": "paid"}, {"source": "paid", "target": last}]
        return {"language": 2, "nodes": [amount | {"id": first}, paid, amount | {"id": last}], "edges": edges}

    register(people, ending("post"))
    execution = people.client.start(workflow_id="order")
    fay = at(people, "fay", f"executions/{execution.id}?tab=history")
    expect(fay.locator(".top .status")).to_have_text("waiting")
    register(people, ending("mail"))
    register(people, ending("mail", first="other"))
    page = at(people, "otto", "workflows/order")
    press(page, "Migrate executions…")
    press(page, "Dry run")
    expect(fact(page, "Cannot be migrated")).to_have_text("1")
    expect(page.get_by_role("dialog").get_by_role("link")).to_have_text(execution.id[-10:])
    is_accessible(page, "dialog")
    page.get_by_label("To", exact=True).select_option("2")
    expect(page.get_by_role("button", name="Migrate", exact=True)).to_be_disabled()
    page.get_by_label("Reason").fill("by mail")
    press(page, "Dry run")
    press(page, "Migrate")
    expect(fact(page, "Migrated")).to_have_text("1 of 1")

    expect(fact(fay, "Version")).to_have_text("2migrated from 1")
    expect(step_on(fay, "mail")).to_be_visible()
    fay.get_by_label("Search history").fill("migrated")
    expect(fay.get_by_text("from version 1 to 2, by otto: by mail")).to_be_visible()
    fay.get_by_label("State after event").press("Home")
    expect(step_on(fay, "post")).to_be_visible()


def test_the_editor_lists_broken_callers_starts_a_release_and_stages_saves_during_it(
    people: TenantUsers,
) -> None:
    register(people, numbers(a=1))
    call = {"id": "call", "type": "sub_workflow", "data": {"workflow_id": "order", "inputs": {}}}
    people.client.register_workflow({"language": 2, "nodes": [call], "edges": []}, workflow_id="shop")
    page = at(people, "art", "editor/order")
    open_workflow(page, numbers(b=2, a=1) | {"inputs": {"customer": {"type": "string", "required": True}}})
    dialog = open_save_dialog(page)
    expect(dialog).to_contain_text("This breaks 1 caller:shop@1, step call")
    press(dialog, "Save")  # blocked until the checkbox is ticked
    dialog.get_by_label("Gradually").check()
    press(dialog, "Save")
    expect(dialog).to_have_accessible_name("Release order")
    dialog.get_by_label("Proceed anyway").check()
    press(dialog, "Release")
    expect(part(page, "Labels")).to_contain_text("version 1 (version 2 at 5 %)")

    page.goto("/#/editor/order")
    page.get_by_text("Concurrency, rate limit and placement").click()
    press(panel(page), "Add to Node labels")
    page.keyboard.type("code")
    page.get_by_role("textbox", name="Value of code").fill("42")
    expect(open_save_dialog(page)).to_contain_text(
        "Version 2 is being released, so this version will be staged"
    )
    press(dialog, "Merge and save")
    expect(page.locator(".top")).to_contain_text("version 3staged")
    saved = people.client.get_workflow("order@3").payload
    assert (saved["policy"], len(saved["nodes"])) == ({"labels": {"code": "42"}}, 2)
    press(page, "Start…")
    page.get_by_label("customer").fill("acme")
    press(page, "Start")
    fact(page, "Version").get_by_role("link", name="3").click()
    expect(part(page, "Node labels")).to_contain_text(re.compile("code=42on no live node.*1 execution"))


def test_a_layout_change_keeps_the_version_number_and_merges_without_a_staged_version(
    people: TenantUsers,
) -> None:
    register(people, numbers(a=1, b=2))
    register(people, numbers(a=1, b=2, held=3), hold=True)
    art, ann = (at(people, name, "editor/order") for name in ("art", "ann"))
    choose(art, "a")
    value(art).fill("5")
    choose(ann, "b")
    ann.keyboard.press("Control+ArrowDown")
    expect(open_save_dialog(ann)).to_contain_text("the same as in version 1, so saving only updates")
    press(ann, "Save")
    expect(ann.get_by_text("still version 1")).to_be_visible()
    expected = people.client.get_workflow("order").payload
    assert expected != numbers(a=1, b=2)
    expected["nodes"][0]["data"]["value"] = 5

    art.reload()
    expect(open_save_dialog(art)).to_contain_text("The layout of version 1 changed while you were editing")
    expect(art.get_by_label("Merge with version 2")).not_to_be_checked()
    press(art, "Merge and save")
    expect(art.locator(".top")).to_contain_text("version 3live")
    assert people.client.get_workflow("order").payload == expected

    art.goto("/#/editor/order?version=2")  # the staged version, which version 3 skipped
    press(open_save_dialog(art), "Merge and save")
    expect(art.locator(".top")).to_contain_text("version 4")
    nodes = people.client.get_workflow("order@4").payload["nodes"]
    assert {node["id"]: node["data"]["value"] for node in nodes} == {"a": 5, "b": 2, "held": 3}


def test_confirmation_is_required_exactly_where_the_node_requires_force(people: TenantUsers) -> None:
    register(people, numbers(a=1) | {"inputs": {"note": {"type": "string"}}})
    register(people, numbers(a=2) | {"inputs": {"remark": {"type": "string"}}}, hold=True)
    people.client.releases.set_label("order@1", "staging")
    calls = [
        {"id": id, "type": "sub_workflow", "data": {"workflow_id": name, "inputs": {"note": "soon"}}}
        for id, name in (("call", "order"), ("preview", "order@staging"))
    ]
    people.client.register_workflow({"language": 2, "nodes": calls, "edges": []}, workflow_id="shop")
    page = at(people, "art", "workflows/order")
    tick = page.get_by_label("Proceed anyway")
    press(page, "Release…")
    expect(page.get_by_label("Breaking changes")).to_contain_text(
        "This may affect 1 caller:shop@1, step call"
    )
    expect(tick).to_have_count(0)
    for key in "inputs.typo", "inputs.customer":  # neither is declared
        page.get_by_label("Routing key").fill(key)
        expect(tick).to_have_count(0)
        press(page, "Release")
        tick.check()
    press(page, "Release")
    expect(part(page, "Release")).to_contain_text("routed by inputs.customer")

    press(page, "Remove staging")
    press(page, "Remove label")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("shop@1, step preview")
    tick.check()
    press(page, "Remove label")
    expect(part(page, "Labels").locator("b")).to_have_text(["live"])


def test_a_start_during_a_release_has_the_fields_of_both_versions(people: TenantUsers) -> None:
    register(people, numbers(a=1) | {"inputs": {"note": {"type": "string"}}})
    register(people, numbers(a=2) | {"inputs": {"customer": {"type": "string", "required": True}}}, hold=True)
    people.client.releases.release("order@2")
    with pytest.raises(ApiError):
        people.client.start(workflow_id="order")
    people.client.releases.pause("order", reason="ask the shop")
    page = at(people, "otto", "workflows/order")
    press(page, "Start…")
    page.get_by_label("customer").fill("acme")
    page.get_by_label("note").fill("soon")
    expect(page.locator(".release")).to_contain_text("1 rejected for invalid inputs")
    expect(page.locator(".release")).to_contain_text("Paused by ann: ask the shop")
    press(page, "Start")
    expect(fact(page, "Version")).to_have_text("2live")


def test_a_migration_proposes_no_rolled_back_version_and_can_be_stopped(people: TenantUsers) -> None:
    with ledger() as sink:
        sink.behave = lambda _: Behaviour(hangs=True)
        for name in "old", "new":
            pay = {"id": "pay", "type": "http", "data": {"method": "POST", "url": sink.url(name)}}
            register(people, {"language": 2, "nodes": [pay], "edges": []})
        people.client.releases.rollback("order")
        page = at(people, "otto", "workflows/order")
        people.client.start(workflow_id="order")
        eventually(lambda: sink.attempts, what="the write")
        press(page, "Migrate executions…")
        expect(page.get_by_role("button", name="Dry run")).to_be_disabled()
        page.get_by_label("To", exact=True).select_option("2")
        for button in "Dry run", "Migrate", "Stop migration…", "Stop migration":
            press(page, button)
        expect(page.get_by_role("dialog").locator(".note")).to_have_text("otto has stopped it")
        expect(fact(page, "Migrated")).to_have_text("0 of 1")


def test_the_editor_offers_no_label_options_until_the_cluster_supports_labels(people: TenantUsers) -> None:
    register(people, numbers(a=1))
    page = at(people, "art", "editor/order")
    page.route("**/labels", lambda route: route.fulfill(status=409, json={"code": "conflict"}))
    choose(page, "a")
    page.keyboard.press("Control+ArrowDown")
    expect(open_save_dialog(page)).to_contain_text("Saving creates version 2")
    expect(page.get_by_role("dialog").get_by_role("radio")).to_have_count(0)
