"""What a process lends to steps for `link(…)`."""

from __future__ import annotations

from typing import Protocol


class SignedLinkFactory(Protocol):
    """Of one execution."""

    def __call__(self, name: str, to: str = "", /) -> str:
        """The address by which others answer this approval, or send this signal. `to`: whom it is sent to."""
