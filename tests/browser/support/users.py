"""Users of a separate tenant, each with a console page, and policies that require four-eyes approval."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from playwright.sync_api import Browser, Page

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.support.login_link import log_in
from thaiyyal.client import SyncClient

ROLES: Final = {"art": "author", "fay": "viewer", "otto": "operator", "ann": "admin"}
RULES: Final = """\
@id("payouts") @agree("1 of role:viewer") @urgent("30m")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"payout")
unless { principal in Role::"admin" };
@id("stops") @agree("1 of role:viewer")
forbid (principal, action == Action::"executions:operate", resource == Workflow::"payout")
unless { principal in Role::"admin" };
"""


def payout(amount: int) -> dict[str, Any]:
    """Return a workflow that waits for a signal."""
    return {
        "language": 2,
        "nodes": [
            {"id": "amount", "type": "expression", "data": {"expression": f"{amount}"}},
            {"id": "paid", "type": "wait_signal", "data": {"name": "paid"}},
        ],
        "edges": [{"source": "amount", "target": "paid"}],
    }


class TenantUsers:
    """The users of one tenant and their pages. `client` acts as the admin."""

    def __init__(self, browser: Browser, scene: Scene, tokens: dict[str, str], client: SyncClient) -> None:
        self._browser, self._scene = browser, scene
        self.tokens, self.client = tokens, client
        self._pages: dict[str, Page] = {}

    def page(self, name: str) -> Page:
        """Return the user's page, logging in on first use."""
        if name not in self._pages:
            context = self._browser.new_context(base_url=self._scene.address)
            context.set_default_timeout(WAIT_MS)
            self._pages[name] = context.new_page()
            log_in(self._pages[name], f"/#/login?token={self.tokens[name]}")
        return self._pages[name]

    def sends(self, name: str, method: str, path: str, body: Any = None) -> str:
        """Make an API call as the user, and return the id of the change request that it creates."""
        headers = {"Authorization": f"Bearer {self.tokens[name]}"}
        answer = self.page(name).request.fetch(path, method=method, data=body, headers=headers)
        assert answer.status == 202, answer.text()
        return str(answer.json()["request"])

    def leave(self) -> None:
        """Close all pages."""
        for page in self._pages.values():
            page.context.close()


@contextmanager
def logged_in_users(browser: Browser, scene: Scene, tenant: str, rules: str = RULES) -> Iterator[TenantUsers]:
    """Yield the users of a tenant that has the `payout` workflow and the given policies."""
    with scene.cluster.client() as client:
        tokens = {
            name: str(client.access.create_token(name, role=role, tenant=tenant).text)  # type: ignore[arg-type]
            for name, role in ROLES.items()
        }
    with SyncClient(scene.address, token=tokens["ann"]) as client:
        client.register_workflow(payout(1), workflow_id="payout")
        client.access.put_rules(rules)
        people = TenantUsers(browser, scene, tokens, client)
        yield people
        people.leave()
