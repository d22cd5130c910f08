"""Tests that the second half of a double tap decides nothing. The page's clock sets the gap between the taps."""

from __future__ import annotations

from typing import Any

import pytest

from tests.browser.support.approval_scene import start_approval
from tests.browser.support.office import Office
from thaiyyal.client import ApprovalRequired

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

PHONE = {"width": 390, "height": 844}
GAPS_MS = (120, 200, 300)
PLAIN: dict[str, Any] = {"choices": None, "form": None}
RULES = """@id("two") @agree("1 of role:admin")
forbid (principal, action == Action::"workflows:write", resource) unless { principal in Role::"admin" };"""
PAUSED = "<style>* { animation-play-state: paused !important }</style>"


def record_posts(page: Any) -> list[str]:
    posts: list[str] = []
    page.on("request", lambda request: posts.append(request.url) if request.method == "POST" else None)
    return posts


def tap_centre(page: Any, button: Any) -> None:
    """Tap a button like a finger, which does not wait for it to be enabled."""
    box = button.bounding_box()
    page.touchscreen.tap(box["x"] + box["width"] / 2, box["y"] + box["height"] / 2)


def double_tap(page: Any, first: Any, second: Any, gap_ms: int) -> None:
    """Tap `first`, and then tap `second`, which it reveals, after the gap. Check that the second tap does nothing."""
    expect(first).to_be_enabled()
    page.clock.install()
    page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 60)
    tap_centre(page, first)
    expect(second).to_be_in_viewport()
    page.clock.run_for(gap_ms)
    posts = record_posts(page)
    tap_centre(page, second)
    page.clock.resume()
    expect(second).to_be_enabled()
    assert posts == []


def test_a_double_tap_on_next_approval_leaves_the_next_one_undecided(office: Office) -> None:
    ids = [start_approval(office.client, **PLAIN).id for _ in range(len(GAPS_MS) + 1)]
    page = office.page("ann", viewport=PHONE, has_touch=True)
    page.goto(f"/#/approvals/{ids[0]}/boss")
    approve, following = (
        page.get_by_role("button", name="Approve"),
        page.get_by_role("link", name="Next approval"),
    )
    for id, gap_ms in zip(ids[1:], GAPS_MS, strict=True):
        approve.tap()
        expect(following).to_have_attribute("href", f"#/approvals/{id}/boss")
        double_tap(page, following, approve, gap_ms)
        assert office.client.get(id).status == "waiting"


def test_a_double_tap_on_the_execution_page_leaves_its_approval_undecided(office: Office) -> None:
    approval = start_approval(office.client)
    page = office.page("ann", viewport=PHONE, has_touch=True)
    for gap_ms, choice in zip(GAPS_MS, ("Refund", "Voucher", "Nothing"), strict=True):
        page.goto(f"/#/executions/{approval.id}")
        review = page.get_by_role("button", name="Review…").first
        review.scroll_into_view_if_needed()
        double_tap(page, review, page.get_by_role("button", name=choice, exact=True), gap_ms)
    assert office.client.get(approval.id).status == "waiting"


def test_a_double_tap_does_not_confirm_a_change_request(office: Office) -> None:
    office.client.register_workflow(
        {"language": 2, "nodes": [{"id": "a", "type": "approval"}]}, workflow_id="a"
    )
    with office.client_of("root") as root:
        root.access.put_rules(RULES)
    with pytest.raises(ApprovalRequired) as raised:
        office.client.delete_workflow("a")
    for name, verbs in {"root": ("Approve", "Reject"), "art": ("Withdraw",)}.items():
        page = office.page(name, viewport=PHONE, has_touch=True)
        page.goto(f"/#/approvals/{raised.value.request}")
        for verb, gap_ms in zip(verbs, GAPS_MS[::-2], strict=False):
            opener, button = (
                page.get_by_role("button", name=text, exact=True) for text in (f"{verb}…", verb)
            )
            double_tap(page, opener, button, gap_ms)
            page.get_by_role("button", name="Cancel").tap()
    assert office.client.approvals.get(raised.value.request).status == "waiting"


def test_a_signed_link_ignores_a_tap_just_after_it_has_opened(office: Office) -> None:
    with office.client_of("root") as root:  # An author gets the link masked.
        approval = start_approval(root, **PLAIN)
    page = office.page(None, viewport=PHONE, has_touch=True)

    def with_paused_animations(route: Any) -> None:
        response = route.fetch()
        route.fulfill(response=response, body=response.text() + PAUSED)

    page.route(approval.link, with_paused_animations, times=1)
    page.goto(approval.link)
    posts, approve = record_posts(page), page.get_by_role("button", name="Approve")
    for gap_ms in GAPS_MS:
        page.evaluate("ms => document.getAnimations().forEach((each) => (each.currentTime = ms))", gap_ms)
        tap_centre(page, approve)
    page.evaluate("document.getAnimations().forEach((each) => each.finish())")
    page.get_by_role("button", name="Reject").tap()
    expect(page.get_by_role("heading")).to_have_text("Thank you")
    assert (len(posts), office.client.wait(approval.id).final_output["approved"]) == (1, False)
