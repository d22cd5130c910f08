"""A tenant with a requester and two approvers, on the `studio` node."""

from __future__ import annotations

from typing import Any

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.support.login_link import log_in
from thaiyyal.client import SyncClient


class Office:
    """A tenant for one test, in which `art` starts executions that `ann` and `bob` approve. `root` is an admin."""

    def __init__(self, browser: Any, studio: Scene, tenant: str) -> None:
        self._browser, self._address = browser, studio.address
        self._contexts: list[Any] = []
        with studio.cluster.client() as root:
            self._tokens = {
                name: str(root.access.create_token(name, role=role, tenant=tenant).text)  # type: ignore[arg-type]
                for name, role in {
                    "art": "author",
                    "ann": "operator",
                    "bob": "operator",
                    "root": "admin",
                }.items()
            }
        self.client = self.client_of("art")

    def client_of(self, name: str) -> SyncClient:
        return SyncClient(self._address, token=self._tokens[name])

    def page(self, name: str | None, **options: Any) -> Any:
        """Return the user's page, open at Approvals. If `name` is None, the page is not logged in."""
        context = self._browser.new_context(base_url=self._address, reduced_motion="reduce", **options)
        context.set_default_timeout(WAIT_MS)
        self._contexts.append(context)
        page = context.new_page()
        if name is not None:
            log_in(page, f"/#/login?token={self._tokens[name]}")
            page.get_by_role("link", name="Approvals").click()
        return page

    def close(self) -> None:
        for context in self._contexts:
            context.close()
        self.client.close()
