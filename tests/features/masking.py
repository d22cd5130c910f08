"""Masks the parts of a message that differ between runs, so that it can be compared with a transcript."""

from __future__ import annotations

import re

from tests.transcripts import normalize


def mask_numbers(text: str) -> str:
    """Replace measured values, such as counts and sizes. Use it only if the test does not control them."""
    return re.sub(r"\b\d+([.,]\d+)*", "<number>", normalize(text))


def mask_user(text: str) -> str:
    """Replace the name of the user who runs the tests."""
    return re.sub(r"local:[^\s,;:]+", "<user>", text)
