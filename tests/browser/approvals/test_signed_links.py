"""Tests the page that a signed link from `link(…)` opens for a user without a login."""

from __future__ import annotations

import pytest

from tests.browser.conftest import Scene
from tests.waiting import eventually

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
pytestmark = [pytest.mark.smoke, pytest.mark.timeout(300)]

EXPENSE = {
    "language": 2,
    "nodes": [
        {"id": "mail", "type": "expression", "data": {"expression": 'link("approval:boss")'}},
        {"id": "boss", "type": "approval", "data": {}},
    ],
    "edges": [{"source": "mail", "target": "boss"}],
}


def test_a_decision_is_made_with_a_comment_and_only_once(scene: Scene, stranger: playwright.Page) -> None:
    with scene.cluster.client() as client:
        id = client.start(workflow=EXPENSE).id

        def address() -> str:
            found = client.get(id)
            return str(found.node_results["mail"]) if found.status == "waiting" else ""

        mailed = eventually(address, what="it waits")
        stranger.goto(mailed)
        expect(stranger.get_by_role("heading")).to_have_text("Your decision")
        assert client.get(id).status == "waiting"
        stranger.get_by_label("Comment").fill("too much: 5 > 4")
        stranger.get_by_role("button", name="Reject").click()
        expect(stranger.get_by_role("heading")).to_have_text("Thank you")
        result = client.wait(id).final_output
        assert (result["approved"], result["comment"], result["by"]) == (False, "too much: 5 > 4", "link")
        stranger.goto(mailed)
        expect(stranger.get_by_role("heading")).to_have_text("Request closed")
