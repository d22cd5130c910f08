"""The error for a rejected bundle file, with a message that is safe to print on a terminal."""

from __future__ import annotations

from typing import Final

from node.errors import RequestInvalid

_QUOTED_CHARS_MAX: Final = 80
_CHARS_MAX: Final = 1000


class BundleInvalid(RequestInvalid):
    """Raised when a file is not a bundle that this release can open. Control characters in the message are escaped."""

    def __init__(self, message: str) -> None:
        super().__init__(printable(message[:_CHARS_MAX]))


def printable(text: str) -> str:
    """Return the text on one line, with unprintable characters escaped."""
    return "".join([each if each.isprintable() else ascii(each)[1:-1] for each in text])


def quoted(text: str) -> str:
    """Quote a name taken from a file, truncating it if it is long."""
    return f"'{text}'" if len(text) <= _QUOTED_CHARS_MAX else f"'{text[:_QUOTED_CHARS_MAX]}…'"
