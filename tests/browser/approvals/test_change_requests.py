"""Tests change requests in the console, as seen by requesters and approvers."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import pytest

from tests.browser.conftest import Scene

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
from tests.browser.support.users import RULES, TenantUsers, logged_in_users, payout  # noqa: E402 - needs playwright

Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)
NOT_YET = "This change needs approval from 1 of role:viewer."


@pytest.fixture
def people(
    browser: playwright.Browser, scene: Scene, request: pytest.FixtureRequest
) -> Iterator[TenantUsers]:
    with logged_in_users(browser, scene, f"bank-{abs(hash(request.node.name)) % 10**6}") as people:
        yield people


def state(page: Page, text: str) -> None:
    """Wait for the status in the header of a change request's page."""
    expect(page.locator("header.top .status")).to_have_text(text)


def waiting(page: Page) -> playwright.Locator:
    """Locate the count of pending approvals in the navigation."""
    return page.get_by_role("navigation", name="Pages").locator(".waiting")


def delete_payout(page: Page) -> None:
    """Request the deletion of `payout`, and open the change request."""
    page.goto("/#/workflows/payout")
    page.get_by_role("button", name="Delete workflow").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete workflow").click()
    expect(page.get_by_role("dialog")).to_contain_text(NOT_YET)
    page.keyboard.press("Enter")  # the link has the focus
    state(page, "waiting")


def test_a_new_version_waits_for_an_approver_who_sees_the_diff(people: TenantUsers) -> None:
    art, fay = people.page("art"), people.page("fay")
    expect(waiting(fay)).to_have_count(0)
    art.goto("/#/editor/payout")
    art.locator(".react-flow__node", has_text="amount").click()
    art.get_by_label("Expression *").fill("1000")
    art.get_by_role("button", name="Save…").click()
    art.get_by_role("button", name="Save", exact=True).click()
    expect(art.get_by_role("dialog")).to_contain_text(NOT_YET)
    expect(art.get_by_text("Saved as version")).to_have_count(0)
    expect(art.get_by_text("Draft synced")).to_be_visible()  # the draft stays and needs no approval
    art.get_by_role("link", name="Request rq-1").click()
    state(art, "waiting")
    expect(art.get_by_role("button", name="Approve…")).to_have_count(0)

    expect(waiting(fay)).to_have_text("1 for you")
    fay.keyboard.press("g")
    fay.keyboard.press("i")
    row = fay.locator(".requests .extent .row")
    expect(row).to_contain_text("waiting for you")
    for key in "j", "Enter":
        fay.keyboard.press(key)
    changes = fay.get_by_label("Changes")
    expect(changes).to_contain_text("1 field changed")
    expect(changes.get_by_role("row")).to_have_text(re.compile("amount.*data.expression.*1.*1000"))
    fay.get_by_role("button", name="Approve…").click()
    fay.get_by_label("Comment").fill("as <b>discussed</b>")
    fay.get_by_role("button", name="Approve", exact=True).click()
    expect(fay.get_by_text("Approved and applied")).to_be_visible()
    state(art, "applied")
    expect(art.get_by_label("Approvers")).to_contain_text("as <b>discussed</b>")
    assert people.client.get_workflow("payout").version == 2
    expect(waiting(fay)).to_have_count(0)


def test_a_rejected_or_withdrawn_request_is_not_applied(people: TenantUsers) -> None:
    art, fay = people.page("art"), people.page("fay")
    delete_payout(art)
    fay.goto(f"/#{art.url.partition('#')[2]}")
    fay.get_by_role("button", name="Reject…").click()
    fay.get_by_label("Comment").fill("we need it until May")
    fay.get_by_role("button", name="Reject", exact=True).click()
    state(art, "rejected")
    expect(art.locator("main")).to_contain_text("we need it until May")

    delete_payout(art)
    expect(waiting(fay)).to_have_text("1 for you")
    art.get_by_role("button", name="Withdraw…").click()
    art.get_by_role("button", name="Withdraw", exact=True).click()
    state(art, "withdrawn")
    expect(waiting(fay)).to_have_count(0)
    assert people.client.get_workflow("payout").version == 1


def test_pending_one_click_and_bulk_actions_are_not_reported_as_done(people: TenantUsers) -> None:
    execution = people.client.start(workflow_id="payout")
    page = people.page("art")
    page.goto(f"/#/executions/{execution.id}")
    state(page, "waiting")
    page.get_by_role("button", name="Pause").click()
    said = page.locator(".messages")
    expect(said).to_contain_text(NOT_YET)
    expect(said.get_by_role("link", name="Request rq-1")).to_be_visible()
    page.goto("/#/executions")
    expect(page.locator(".executions .extent .row")).to_have_count(1)
    for key in "j", "x":
        page.keyboard.press(key)
    page.get_by_role("toolbar").get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name="Cancel 1 execution").click()
    expect(said).to_contain_text("Approval is required for 1 of 1 execution.")
    expect(said).not_to_contain_text("1 execution cancelled")
    assert people.client.get(execution.id).status == "waiting"


def test_an_urgent_change_shows_admins_a_banner_on_every_page(people: TenantUsers) -> None:
    art, ann, fay = (people.page(name) for name in ("art", "ann", "fay"))
    delete_payout(art)
    art.get_by_role("button", name="Emergency change…").click()
    art.get_by_label("Reason").fill("it pays twice")
    art.get_by_role("button", name="Apply now").click()
    expect(art.get_by_text("Change applied. It still needs approval.")).to_be_visible()
    ann.goto("/#/executions")
    alarm = ann.get_by_role("alert")
    expect(alarm).to_contain_text("delete workflow payout, by art: “it pays twice”")
    expect(ann.locator("main h1")).to_be_in_viewport()
    expect(fay.get_by_role("alert")).to_have_count(0)
    fay.goto("/#/approvals")
    fay.locator(".requests").get_by_role("link", name="delete workflow payout").click()
    fay.get_by_role("button", name="Approve…").click()
    fay.get_by_role("button", name="Approve", exact=True).click()
    expect(alarm).to_have_count(0)


def test_an_approval_links_to_its_form(people: TenantUsers) -> None:
    step = {"id": "boss", "type": "approval", "data": {"approvers": ["ann"]}}
    asks: dict[str, Any] = {"language": 2, "nodes": [step], "edges": []}
    people.client.start(workflow=asks)
    page = people.page("ann")
    page.goto("/#/approvals")
    expect(waiting(page)).to_have_text("1 for you")
    page.get_by_role("link", name="Approval: boss").click()
    page.get_by_role("button", name="Approve").click()
    page.get_by_role("link", name="View execution").click()
    state(page, "completed")
    expect(people.page("fay").get_by_role("heading", name="Executions")).to_be_visible()
    expect(waiting(people.page("fay"))).to_have_count(0)


def test_a_request_is_visible_only_to_the_users_involved(people: TenantUsers) -> None:
    page = people.page("fay")
    page.goto("/#/approvals/rq-99")
    expect(page.get_by_text("Change request rq-99 not found")).to_be_visible()
    page.goto("/#/approvals")
    expect(page.get_by_text("No pending approvals")).to_be_visible()


def test_an_approval_that_needs_two_shows_its_progress_to_both_approvers(people: TenantUsers) -> None:
    step = {"id": "boss", "type": "approval", "data": {"approvers": ["ann", "art", "bob"], "needed": 2}}
    execution = people.client.start(workflow={"language": 2, "nodes": [step], "edges": []})
    ann, art = people.page("ann"), people.page("art")
    ann.goto(f"/#/executions/{execution.id}")
    ann.get_by_role("button", name="Review…").click()
    expect(ann.locator(".asking .facts")).to_contain_text("2 of ann, art, bob")
    ann.get_by_role("button", name="Approve").click()
    expect(ann.locator(".messages")).to_have_text("Your approval was recorded. 1 more is required.")
    expect(ann.get_by_role("button", name="Review…")).to_have_count(0)
    state(ann, "waiting")

    art.goto("/#/approvals")
    expect(art.locator(".requests .extent .row")).to_contain_text("1 approval (ann approved)")
    art.get_by_role("link", name="Approval: boss").click()
    expect(art.get_by_role("heading", name="ann approved")).to_be_visible()
    art.get_by_role("button", name="Approve").click()
    art.get_by_role("link", name="View execution").click()
    state(art, "completed")


APPROVAL_POLICIES: Final = """\
@id("starts") @agree("1 of role:viewer")
forbid (principal, action == Action::"executions:start", resource == Workflow::"payout")
unless { principal in Role::"admin" };
@id("values") @agree("1 of role:viewer")
forbid (principal, action == Action::"executions:operate", resource)
unless { principal in Role::"admin" };
"""


def test_a_request_shows_the_fields_that_it_changes_and_the_execution_that_it_has_started(
    browser: playwright.Browser, scene: Scene
) -> None:
    with logged_in_users(browser, scene, "holds", APPROVAL_POLICIES) as people:
        art, fay = people.page("art"), people.page("fay")
        admin = {"Authorization": f"Bearer {people.tokens['ann']}"}
        assert art.request.put("/v1/kv/limits", data={"value": {"day": 100, "month": 900}}, headers=admin).ok
        request = people.sends("art", "PUT", "/v1/kv/limits", {"value": {"day": 500, "month": 900}})
        fay.goto(f"/#/approvals/{request}")
        expect(fay.get_by_role("heading", name="put value limits")).to_be_visible()
        expect(fay.get_by_label("Changes").locator("tbody tr")).to_have_text(["value.day100500"])

        request = people.sends("art", "POST", "/v1/executions", {"workflow_id": "payout"})
        for page in art, fay:
            page.goto(f"/#/approvals/{request}")
        fay.get_by_role("button", name="Approve…").click()
        fay.get_by_role("button", name="Approve", exact=True).click()
        state(art, "applied")
        art.locator(".fact", has_text="Execution").get_by_role("link").click()
        expect(art).to_have_url(re.compile("#/executions/[0-9a-f]{26}$"))
        state(art, "waiting")


def test_a_second_policy_that_applies_after_approval_is_reported_and_awaited(people: TenantUsers) -> None:
    refunds = """@id("refunds") @agree("1 of role:operator")
    forbid (principal, action, resource == Workflow::"refund") unless { principal in Role::"admin" };"""
    people.client.register_workflow(payout(2), workflow_id="refund")
    people.client.access.put_rules(RULES + refunds)
    step = {"id": "back", "type": "sub_workflow", "data": {"workflow_id": "refund"}}
    request = people.sends(
        "art", "POST", "/v1/workflows", {"id": "payout", "workflow": {"language": 2, "nodes": [step]}}
    )
    fay, otto = people.page("fay"), people.page("otto")
    for page, said in (fay, "Policy refunds also requires approval"), (otto, "Approved and applied"):
        page.goto(f"/#/approvals/{request}")
        if page is otto:
            expect(otto.get_by_label("Approvers")).to_contain_text("pending1 of role:operatorpolicy refunds")
        page.get_by_role("button", name="Approve…").click()
        page.get_by_role("button", name="Approve", exact=True).click()
        expect(page.locator(".messages")).to_contain_text(said)
