"""Parses the headers for content negotiation (RFC 9110, 12.4) and entity tags (8.8.3)."""

from __future__ import annotations

import re
from typing import Final

_QUALITY: Final = re.compile(r";\s*q\s*=\s*([01](?:\.[0-9]{0,3})?)\s*(?=;|$)", re.IGNORECASE | re.ASCII)
_TAG: Final = re.compile(r'(?:W/)?("[^"]*")')


def parse_accept_header(header: str) -> list[tuple[str, str]]:
    """Return the entries of an `Accept`-style header, most preferred first, omitting those with q=0.

    Each is a pair of the lowercase name and the full entry without its quality.
    """
    found = []
    for entry in header.split(","):
        quality = _QUALITY.search(entry)
        weight = float(quality[1]) if quality is not None else 1.0
        text = _QUALITY.sub("", entry).strip()
        if text and weight > 0:
            found.append((weight, text.partition(";")[0].strip().lower(), text))
    found.sort(key=lambda each: -each[0])
    return [(name, text) for _, name, text in found]


def etag_matches(if_none_match: str, etag: str) -> bool:
    """Return whether `If-None-Match` matches. Weak tags count, because compressing proxies weaken ours."""
    return if_none_match.strip() == "*" or etag in _TAG.findall(if_none_match)
