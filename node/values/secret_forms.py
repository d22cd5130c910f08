"""The encodings in which a secret or credential can appear inside other data."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator
from typing import Final
from urllib.parse import quote, quote_plus

from node.language.steps import uris

PART_CHARS_MIN: Final = 6
"""The minimum length of a redacted value. Shorter ones, such as ports, also occur in ordinary results."""
_FORM_CHARS_MIN: Final = 6
"""The minimum length of a base64 form. A shorter one would match ordinary text."""
_LINE_CHARS_MIN: Final = 16
_NEVER_ESCAPED: Final = re.compile(r"[A-Za-z0-9_-]+")


def iter_encoded_forms(secret: str) -> Iterator[str]:
    """Yield the secret and its common encodings."""
    yield secret
    data = secret.encode("utf-8", "surrogatepass")
    if not _NEVER_ESCAPED.fullmatch(secret):
        yield from _escaped_forms(secret, data)
    yield data.hex()
    yield data.hex().upper()
    for before in range(3):
        # Preceding bytes shift the encoding, and the first and last characters depend on the adjacent bytes.
        length = before + len(data)
        digits = base64.b64encode(bytes(before) + data).decode().rstrip("=")
        inner = digits[(0, 2, 3)[before] : length * 8 // 6]
        if len(inner) >= _FORM_CHARS_MIN:
            yield inner
            yield inner.replace("+", "-").replace("/", "_")


def _escaped_forms(secret: str, data: bytes) -> Iterator[str]:
    # as Python prints it inside an object
    for printed in (
        repr(secret)[1:-1],
        ascii(secret)[1:-1],
        repr(data)[2:-1],
    ):
        yield printed
        if "'" in secret and '"' not in secret:  # as part of a string that has both kinds of quote
            yield printed.replace("'", "\\'")
    if "\n" in secret:  # Output is sent line by line. PEM boundary lines reveal nothing.
        lines = map(str.strip, secret.split("\n"))
        yield from (line for line in lines if len(line) >= _LINE_CHARS_MIN and not line.startswith("-----"))
    for ascii_only in (True, False):
        escaped = json.dumps(secret, ensure_ascii=ascii_only)[1:-1]
        yield escaped
        yield escaped.replace("/", "\\/")
    in_urls = (
        uris.encode_path_segment(secret),
        uris.encode_query_component(secret),
        uris.encode_invalid_chars(secret),
    )
    for quoted in (quote(data), quote(data, safe=""), quote_plus(data), *in_urls):
        yield quoted
        yield re.sub(r"%[0-9A-F]{2}", lambda found: found[0].lower(), quoted)
