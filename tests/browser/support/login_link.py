"""Logs a page in with a link like the one that `thaiyyal-node console` prints."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from playwright.sync_api import Page


def log_in(page: Page, link: str, route: str | None = "executions") -> None:
    """Open the link, confirm the login, and wait until the confirmation has closed.

    The login ends on `route`. With `None`, it ends where the console leads the user, which is the home page.
    """
    page.goto(link)
    confirmation = page.get_by_role("heading", name="Log in with this link?")
    confirmation.wait_for()
    if route:
        page.evaluate("(route) => location.replace(`#/${route}`)", route)
    page.get_by_role("button", name="Continue", exact=True).click()
    confirmation.wait_for(state="detached")
