"""Tests approval forms as approvers see them: on the Approvals page, and through a signed link."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

from tests.browser.support.approval_scene import REFUND, photo, start_approval
from tests.browser.support.office import Office

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

PHONE = {"width": 390, "height": 760}
TITLE = "Refund 120 € to Bo Lind?"
FORM = REFUND["form"] | {
    "receipt": {"type": "bytes"},
    "kind": {"type": "string", "choices": ["late", "broken"]},
    "from": {"type": "string", "format": "datetime"},
}


def violations(page: Any) -> list[Any]:
    """Return the axe violations in both themes."""
    found = []
    for theme, rules in (("dark", {"runOnly": ["color-contrast"]}), ("light", {})):
        page.emulate_media(color_scheme=theme)
        page.evaluate("theme => { document.documentElement.dataset.theme = theme }", theme)
        seen = axe.Axe().run(page, options={"resultTypes": ["violations"], **rules}).response["violations"]
        found += [(theme, each["id"], [node["html"][:200] for node in each["nodes"]]) for each in seen]
    return found


def check_touch_targets(page: Any) -> None:
    """Check that a thumb can reach the buttons without scrolling, and that nothing overflows sideways."""
    for name in ("Refund", "Voucher", "Nothing"):
        box = page.get_by_role("button", name=name, exact=True).bounding_box()
        assert min(box["width"], box["height"]) >= 44
        assert PHONE["height"] * 0.7 < box["y"] <= PHONE["height"] - box["height"]
    assert page.evaluate("[...document.querySelectorAll('html, main')].every(e => e.scrollWidth <= 390)")


def test_on_a_phone_an_approval_is_read_validated_per_field_and_submitted(
    office: Office, tmp_path: Path
) -> None:
    approval = start_approval(office.client, form=FORM, approvers=["ann"], text="<b>Late</b> and\ncracked")
    page = office.page("ann", viewport=PHONE, has_touch=True, timezone_id="Europe/Berlin")
    expect(page.locator("nav .waiting")).to_have_text("1 for you")
    expect(page.locator(".requests .extent .row")).to_contain_text("expires in 2 d 23 h")
    assert violations(page) == []
    page.get_by_role("link", name=TITLE).tap()
    expect(page.get_by_text("<b>Late</b> and")).to_be_visible()
    expect(page.get_by_label("Details")).to_contain_text("A-1042")
    expect(page.get_by_role("img", name="lamp.png")).to_have_js_property("naturalWidth", 240)
    check_touch_targets(page)

    (tmp_path / "receipt.pdf").write_bytes(receipt := os.urandom(2_000_000))
    page.get_by_label("Receipt").set_input_files(tmp_path / "receipt.pdf")
    expect(page.get_by_text("receipt.pdf, 1.9 MiB")).to_be_visible()
    page.get_by_label("Kind").select_option("broken")
    page.get_by_role("button", name="Voucher").tap()
    worth = page.get_by_label("Worth of the voucher")
    expect(worth).to_have_accessible_description('This is required to choose "voucher".')
    expect(worth).to_be_focused()
    assert violations(page) == []
    assert office.client.get(approval.id).status == "waiting"

    worth.fill("80")
    page.get_by_role("button", name="Voucher").tap()
    expect(page.get_by_label("Response from ann")).to_contain_text("ann chose Voucher")
    expect(page.locator(".asking .status", has_text="completed")).to_be_visible()
    expect(page.locator("nav .waiting")).to_have_count(0)
    result = office.client.wait(approval.id).final_output
    assert (result["choice"], result["worth"], result["kind"]) == ("voucher", 80, "broken")
    assert (result["receipt"], result["receipt"].name) == (receipt, "receipt.pdf")
    assert violations(page) == []


def tab_to(page: Any, name: str) -> None:
    """Press Tab until the element with this label has the focus."""
    called = "() => (document.activeElement.labels?.[0] ?? document.activeElement).textContent.trim()"
    for _ in range(40):
        page.keyboard.press("Tab")
        if page.evaluate(called) == name:
            return
    raise AssertionError(f"Tab does not lead to {name}")


def test_an_approval_is_queried_replied_to_delegated_and_submitted_by_keyboard(office: Office) -> None:
    approval = start_approval(office.client, approvers=["ann"])

    def opened(name: str) -> Any:
        page = office.page(name)
        expect(page.get_by_role("link", name=TITLE)).to_be_visible()
        tab_to(page, TITLE)
        page.keyboard.press("Enter")
        expect(page.get_by_role("heading", name=TITLE)).to_be_focused()
        return page

    def says(page: Any, button: str, text: str) -> None:
        tab_to(page, button)
        page.keyboard.press("Enter")
        expect(page.get_by_role("dialog")).to_be_visible()
        page.keyboard.type(text)
        page.keyboard.press("Control+Enter")
        expect(page.get_by_role("dialog")).to_have_count(0)

    ann = opened("ann")
    says(ann, "Request information…", "Was it insured?")
    art = opened("art")
    expect(art.get_by_role("button", name="Voucher")).to_have_count(0)
    says(art, "Reply…", "It was not.")
    expect(ann.get_by_label("Activity")).to_contain_text("It was not.")
    says(ann, "Delegate…", "bob")
    bob = opened("bob")
    expect(bob.get_by_label("Activity")).to_contain_text("ann delegated to bob")
    tab_to(bob, "Worth of the voucher")
    bob.keyboard.type("80\n")  # Enter must not submit the form
    tab_to(bob, "Voucher")
    bob.keyboard.press("Enter")
    expect(ann.get_by_label("Response from bob")).to_contain_text("bob chose Voucher")
    assert office.client.wait(approval.id).final_output["worth"] == 80


def test_a_signed_link_works_once_without_a_login_or_javascript(office: Office, tmp_path: Path) -> None:
    with office.client_of("root") as root:  # An author gets the link masked.
        approval = start_approval(root, form=FORM, approvers=["ann"])
    page = office.page(None, viewport=PHONE, java_script_enabled=False)
    page.goto(approval.link)
    expect(page.get_by_role("heading")).to_have_text(TITLE)
    check_touch_targets(page)

    (tmp_path / 'the "box".png').write_bytes(photo())
    page.get_by_label("Receipt").set_input_files(tmp_path / 'the "box".png')
    page.get_by_label("Comment").fill("\n5 > 4 </textarea>")
    page.get_by_label("From", exact=True).fill("2027-07-01T09:30")
    page.get_by_label("Time zone of From").select_option("Europe/Berlin")
    worth = page.get_by_label("Worth of the voucher")
    worth.fill("4,5")
    worth.press("Enter")  # must not submit the form
    page.get_by_role("button", name="Voucher").click()
    expect(worth).to_have_accessible_description(
        "This must be a number, with a point for decimals, such as 4.5."
    )
    expect(worth).to_have_value("4,5")
    expect(page.get_by_label('Keep the "box".png')).to_be_checked()

    other = office.page(None, viewport=PHONE)  # axe needs JavaScript
    other.goto(approval.link)
    expect(other.get_by_role("img", name="Photo")).to_have_js_property("naturalWidth", 240)
    other.get_by_role("button", name="Nothing").click()
    expect(other.get_by_role("alert")).to_contain_text('Comment is required to choose "nothing".')
    assert violations(other) == []

    worth.fill("4.5")
    page.get_by_role("button", name="Voucher").click()
    expect(page.get_by_role("heading")).to_have_text("Thank you")
    result = office.client.wait(approval.id).final_output
    assert (result["by"], result["worth"]) == ("link (ann@example.org)", 4.5)
    assert (result["comment"], result["from"]) == ("\n5 > 4 </textarea>", "2027-07-01T09:30:00+02:00")
    assert (result["receipt"], result["receipt"].name) == (photo(), 'the "box".png')
    other.get_by_role("button", name="Refund").click()
    expect(other.get_by_text("ann@example.org, by link, chose “Voucher”.")).to_be_visible()
    assert violations(other) == []
