"""The interface that the host process provides for the `link(…)` expression function."""

from __future__ import annotations

from typing import Protocol


class SignedLinkFactory(Protocol):
    """Creates signed links for one execution."""

    def __call__(self, name: str, to: str = "", /) -> str:
        """Return the URL that responds to the named approval or sends the named signal. `to` is the recipient."""
