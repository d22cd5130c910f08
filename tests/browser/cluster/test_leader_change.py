"""Tests the execution page and the approval page while the leader fails, on three real nodes."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.browser.conftest import login
from tests.browser.cost.test_cost import visiting
from tests.browser.support.approval_scene import start_approval
from tests.browser.support.editor_actions import press
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.saga_rig import step, workflow
from tests.support.servers.ledger import Behaviour, ledger

pytestmark = pytest.mark.timeout(300)

OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost")
RECORD = """(selector) => {
    window.shown = []
    const record = () => {
        const text = [...document.querySelectorAll(selector)].map((each) => each.textContent).join(" | ")
        if (text !== (shown.at(-1) ?? "")) shown.push(text)
    }
    record()
    new MutationObserver(record).observe(document.body, { subtree: true, childList: true, characterData: true })
}"""
ERRORS = ".messages .bad, [role=alert]"


def record(page: Page, status: str) -> None:
    """Record each status and each error that the page shows from now on. A reload would lose the record."""
    page.evaluate(RECORD, f"{status}, {ERRORS}")


@pytest.mark.parametrize(
    "is_in_flight", [False, True], ids=["killed before the click", "killed with the requests"]
)
def test_a_retry_and_a_decision_each_take_effect_once_while_the_leader_fails(
    browser: Browser, tmp_path: Path, is_in_flight: bool
) -> None:
    with ledger() as bank, running_cluster(tmp_path, options=OPTIONS) as cluster, cluster.client() as client:
        leader = cluster.leader()
        node = next(each for each in cluster.alive() if each is not leader)
        client.cluster.pause(cluster.view()["leader_id"])  # A write on a killed node would be in doubt.
        bank.behave = lambda _: Behaviour(status=402)
        payment = step("pay", "http", {"retry": {"max_attempts": 1}}, method="POST", url=bank.url("pay"))
        failed = client.wait(client.start(workflow([payment])).id, timeout_s=30).id
        bank.behave = lambda _: Behaviour()
        approval = start_approval(client)

        with (
            visiting(browser, node, login(node.address), expected_status=503) as execution_page,
            visiting(browser, node, login(node.address), expected_status=503) as approval_page,
        ):
            execution_page.goto(f"/#/executions/{failed}")
            approval_page.goto(f"/#/{approval.page}")
            execution_status, approval_status = "header.top .status", ".asking > header .status"
            expect(execution_page.locator(execution_status)).to_have_text("failed")
            expect(approval_page.locator(approval_status)).to_have_text("waiting for you")
            press(execution_page, "Retry")
            dialog = execution_page.get_by_role("dialog")
            retry = dialog.get_by_role("button", name="Retry", exact=True)
            refund = approval_page.get_by_role("button", name="Refund", exact=True)
            expect(retry).to_be_enabled()
            expect(refund).to_be_enabled()
            record(execution_page, execution_status)
            record(approval_page, approval_status)

            if is_in_flight:
                cluster.pause(leader)
            else:
                leader.kill()
            for page, button in ((execution_page, retry), (approval_page, refund)):
                with page.expect_request(lambda request: request.method == "POST"):
                    button.dblclick()
            leader.kill()

            expect(execution_page.locator(execution_status)).to_have_text("completed")
            expect(dialog).to_have_count(0)
            expect(approval_page.locator(".asking .status", has_text="completed")).to_be_visible()
            expect(approval_page.get_by_text("chose Refund")).to_have_count(1)
            execution_page.get_by_role("tab", name="History").click()
            expect(execution_page.get_by_text("execution completed").first).to_be_visible()
            first, *between, last = execution_page.evaluate("shown")
            assert (first, last) == ("failed", "completed")
            assert set(between) <= {"queued", "running"}
            assert approval_page.evaluate("shown") == ["waiting for you", "decided"]

        assert len(bank.attempts) == 2
        assert Counter(event.type for event in client.history(failed))["execution_retried"] == 1
        assert Counter(event.type for event in client.history(approval.id))["signal_received"] == 1
        assert client.get(approval.id).final_output["choice"] == "refund"
