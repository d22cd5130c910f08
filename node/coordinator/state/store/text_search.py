"""Matches the text of a search against an execution, in the same way for live and ended ones."""

from __future__ import annotations

import unicodedata
from collections.abc import Mapping


def folded(text: str) -> str:
    """Return the form in which texts are compared: case and the encoding of accents do not matter."""
    return unicodedata.normalize("NFC", text).casefold()


def has_text(wanted: str, tags: Mapping[str, str], *fields: str) -> bool:
    """Return whether a field, or a tag in the form `name:value`, contains the folded text `wanted`."""
    return wanted in folded("\n".join((*fields, *map(":".join, tags.items()))))
