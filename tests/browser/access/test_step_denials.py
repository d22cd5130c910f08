"""Tests how the console shows a step's denied accesses, and the accesses that a policy would block."""

from __future__ import annotations

from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, login
from tests.browser.support.login_link import log_in
from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")
expect = playwright.expect

FORBID = '@id("bank") forbid (principal, action == Action::"secret", resource == Secret::"bank");'
PERMIT = 'permit (principal == Step::"refund/pay_out", action == Action::"secret", resource == Secret::"refund_db");'


def faults(page: Any, part: str) -> list[str]:
    return [each["id"] for each in axe.Axe().run(page, context=part).response["violations"]]


def test_the_panel_of_a_step_that_continued_shows_its_denied_access_and_the_fix(
    browser: Any, tmp_path: Any
) -> None:
    with (
        access_broker_node(tmp_path, "tests.features.access.egress_log.steps", "--slots", "1") as node,
        browser.new_context() as context,
    ):
        put_rules(node, FORBID)
        execution = run(node, "refund", one_step("pay_out", "try_secret", names=["refund_db", "bank"]))
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        log_in(page, login(node.address))
        page.get_by_role("heading", name="Executions").wait_for()
        page.goto(f"{node.address}/#/executions/{execution['id']}")
        told = page.get_by_label("Access denials")
        expect(told).to_contain_text("pay_out may not read the secret refund_db: no rule permits it")
        told.get_by_role("button", name="pay_out").first.click()
        panel = page.locator("aside.panel").get_by_label("Access denials")
        expect(panel).to_contain_text("This step may not read the secret bank: rule 'bank' forbids it")
        expect(panel.locator("code")).to_have_text(PERMIT)
        assert faults(page, "aside.panel, .why") == []
        page.set_viewport_size({"width": 390, "height": 800})
        assert panel.evaluate("(part) => part.scrollWidth <= part.clientWidth && part.clientWidth <= 390")

        panel.get_by_role("link", name="View policies").first.click()
        everywhere = 'permit (principal, action == Action::"connect", resource in Domain::":443");'
        page.get_by_label("Cedar rules").fill(f"{FORBID}\n{PERMIT}\n{everywhere}")
        page.get_by_role("button", name="Test against the last 30 days").click()
        tried = page.get_by_label("Impact on steps")
        expect(tried.get_by_role("row", name="refund/pay_out")).to_contain_text("refund_dbdeniedallowed")
        expect(tried).to_contain_text("all of this tenant's Python steps run in a sandbox")
        expect(page.get_by_text("Python steps run in a sandbox")).to_have_count(1)
        assert faults(page, "main form") == []

        page.goto(f"{node.address}/#/access?tab=question")
        page.get_by_label("Action").select_option("secret")
        page.get_by_label("Secret name").fill("bank")
        page.get_by_label("Step", exact=True).fill("refund/pay_uot")
        page.get_by_role("button", name="Check", exact=True).click()
        expect(page.get_by_label("Result")).to_contain_text("Denied by rule bank.")
        expect(page.get_by_label("Result")).to_contain_text("refund has no step pay_uot")
