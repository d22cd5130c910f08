"""What is looked for in texts of errors, and compared between them. Sealed ones show just that."""

from __future__ import annotations

import re
from typing import Final

from node.values.encrypted_format import with_text_fingerprints

_COMPARED_CHARS_MAX: Final = 500
"""Of an error text that its fingerprint looks at."""

NO_RESPONSE_PHRASES: Final = (
    "HTTP request failed: ",
    "failed to read response body",
    "returned error status",
)
BAD_RESPONSE_PHRASES: Final = ("returned error status", "failed to parse JSON response")
BREAKER_PHRASES: Final = tuple(dict.fromkeys((*NO_RESPONSE_PHRASES, *BAD_RESPONSE_PHRASES)))
"""Phrases that breakers look for: a sealed text shows them."""

# Alike on every replica: a change of these is a change of the format (levels.py). Under 1 ms for any text.
_NORMALIZATION_RULES: Final = (
    (re.compile(r'"[^"]{0,200}"', re.ASCII), "?"),
    (re.compile(r"`[^`]{0,200}`", re.ASCII), "?"),
    (re.compile(r"(?<![A-Za-z0-9_])'[^']{0,200}'", re.ASCII), "?"),
    (re.compile(r"[A-Za-z0-9_-]*[0-9][A-Za-z0-9_-]*", re.ASCII), "?"),  # numbers, ids, uuids, dates
    (re.compile(r"(?<![A-Za-z0-9_])[0-9a-fA-F]{16,}", re.ASCII), "?"),
    (re.compile(r"\?(?:[ \t.,:/;+-]{0,3}\?)+", re.ASCII), "?"),  # lists, addresses, times of them
    (re.compile(r"[ \t\r\n]+", re.ASCII), " "),
)


def normalize_error_text(message: str) -> str:
    """An error text without what differs from case to case: quoted parts, numbers, ids, white space."""
    text = with_text_fingerprints(message)[:_COMPARED_CHARS_MAX]
    for pattern, replacement in _NORMALIZATION_RULES:
        text = pattern.sub(replacement, text)
    return text.strip()
