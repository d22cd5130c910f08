"""Why a file is refused, in words that may be shown on a terminal."""

from __future__ import annotations

from typing import Final

from node.errors import RequestInvalid

_QUOTED_CHARS_MAX: Final = 80
_CHARS_MAX: Final = 1000


class BundleInvalid(RequestInvalid):
    """A file is no bundle, or none that this release opens. What it has of the file's texts steers no terminal."""

    def __init__(self, message: str) -> None:
        super().__init__(printable(message[:_CHARS_MAX]))


def printable(text: str) -> str:
    """On one line; what cannot be seen is written as an escape."""
    return "".join([each if each.isprintable() else ascii(each)[1:-1] for each in text])


def quoted(text: str) -> str:
    """A name out of a file, however long it is."""
    return f"'{text}'" if len(text) <= _QUOTED_CHARS_MAX else f"'{text[:_QUOTED_CHARS_MAX]}…'"
