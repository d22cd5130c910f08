"""Logs a page in with a link like the one that `thaiyyal-node console` prints."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from playwright.sync_api import Page


def log_in(page: Page, link: str) -> None:
    """Open the link, confirm the login, and wait until the confirmation has closed."""
    page.goto(link)
    page.get_by_role("button", name="Continue", exact=True).click()
    page.get_by_role("heading", name="Log in with this link?").wait_for(state="detached")
