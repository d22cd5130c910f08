"""Tests the list of approvals: requested, delegated and closed ones."""

from __future__ import annotations

import re

import pytest

from tests.browser.support.approval_scene import start_approval
from tests.browser.support.office import Office

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)


def test_requested_delegated_and_closed_approvals_are_listed_with_their_requester(office: Office) -> None:
    decided, delegated, _ = (
        start_approval(office.client, title=title, approvers=["ann"]) for title in ("Lamp", "Chair", "Table")
    )
    with office.client_of("ann") as client:
        client.approvals.decide(f"{decided.id}/boss", "refund")
        client.approvals.delegate(f"{delegated.id}/boss", "bob")
    ann, art = office.page("ann"), office.page("art")
    rows = ann.locator(".requests .extent .row")
    expect(rows).to_have_text([re.compile("^waiting for youTable refundart"), re.compile("^waitingChair")])
    ann.get_by_label("Include closed requests").click()
    expect(rows.nth(2)).to_contain_text("decidedLamp refundart")
    ann.get_by_role("link", name="Chair").click()
    expect(ann.locator(".asking header .status")).to_have_text("delegated")

    art.get_by_role("button", name="Requested by me").click()
    expect(art.locator(".requests .extent .row a")).to_have_text(["Table", "Chair"])
    art.get_by_label("Include closed requests").click()
    expect(art.locator(".requests .extent .row a")).to_have_text(["Table", "Chair", "Lamp"])
