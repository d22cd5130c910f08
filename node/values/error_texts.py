"""Phrase matching and normalization of error messages.

An encrypted message reveals only the matching phrases and a hash of its normalized text.
"""

from __future__ import annotations

import re
from typing import Final

from node.values.encrypted_format import with_text_fingerprints

_COMPARED_CHARS_MAX: Final = 500
"""The number of characters of an error message that go into its fingerprint."""

NO_RESPONSE_PHRASES: Final = (
    "HTTP request failed: ",
    "failed to read response body",
    "returned error status",
)
BAD_RESPONSE_PHRASES: Final = ("returned error status", "failed to parse JSON response")
BREAKER_PHRASES: Final = tuple(dict.fromkeys((*NO_RESPONSE_PHRASES, *BAD_RESPONSE_PHRASES)))
"""Phrases that circuit breakers search for. They stay readable in an encrypted text."""

# These rules must be equal on every replica, so changing them is a format change that needs a new feature level. They
# take under 1 ms for any text.
_NORMALIZATION_RULES: Final = (
    (re.compile(r'"[^"]{0,200}"', re.ASCII), "?"),
    (re.compile(r"`[^`]{0,200}`", re.ASCII), "?"),
    (re.compile(r"(?<![A-Za-z0-9_])'[^']{0,200}'", re.ASCII), "?"),
    (re.compile(r"[A-Za-z0-9_-]*[0-9][A-Za-z0-9_-]*", re.ASCII), "?"),  # numbers, ids, uuids, dates
    (re.compile(r"(?<![A-Za-z0-9_])[0-9a-fA-F]{16,}", re.ASCII), "?"),
    (re.compile(r"\?(?:[ \t.,:/;+-]{0,3}\?)+", re.ASCII), "?"),  # lists, addresses and times made of those
    (re.compile(r"[ \t\r\n]+", re.ASCII), " "),
)


def normalize_error_text(message: str) -> str:
    """Return an error message without its variable parts: quoted text, numbers, ids and extra whitespace."""
    text = with_text_fingerprints(message)[:_COMPARED_CHARS_MAX]
    for pattern, replacement in _NORMALIZATION_RULES:
        text = pattern.sub(replacement, text)
    return text.strip()
