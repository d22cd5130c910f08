"""Parses and validates the description of an HMAC signature scheme in a webhook's `signed` setting.

    {"header": "Paddle-Signature", "hmac": "sha256", "prefix": "h1=",
     "text": "{timestamp}:{body}", "timestamp_prefix": "ts="}

docs/reference/webhook-signatures.md explains the fields. `signatures.py` verifies requests with the result.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from node.language.durations import DurationInvalid, parse_duration_or_days

scheme_field_chars_max: Final = 200
tolerance_days_max: Final = 7

HASHES: Final = ("sha1", "sha256", "sha384", "sha512")
HEADER_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,100}")

_CHOICES: Final = {"hmac": HASHES, "encoding": ("hex", "base64"), "secret_encoding": ("hex", "base64")}
_FIELDS: Final = ("header", *_CHOICES, "prefix", "text", "timestamp_header", "timestamp_prefix", "tolerance")
_PLACEHOLDERS: Final = ("body", "form", "url", "method", "timestamp")
_TEXT_TOKEN: Final = re.compile(r"\{\{|\}\}|\{[^{}]*\}|[^{}]+|.")


class HmacScheme(NamedTuple):
    """A valid description. Header names are lowercase, and an omitted field is empty."""

    header: str
    hash_name: str
    encoding: str
    prefix: str
    text: tuple[bytes | str, ...]  # literal bytes, and placeholders without their braces
    timestamp_header: str
    timestamp_prefix: str
    tolerance_s: float | None
    secret_encoding: str


def parse_hmac_scheme(fields: Mapping[str, Any]) -> HmacScheme:
    """Parse a description, or raise a `ValueError` that tells the webhook's owner how to fix it."""
    for name, value in fields.items():
        _check_field(name, value)
    if "header" not in fields:
        raise ValueError("add `header`, the name of the header that contains the signature")
    if "hmac" not in fields:
        raise ValueError(f"add `hmac`, the hash function that the sender uses: {', '.join(HASHES)}")
    header = fields["header"].lower()
    scheme = HmacScheme(
        header=header,
        hash_name=fields["hmac"],
        encoding=fields.get("encoding", ""),
        prefix=fields.get("prefix", ""),
        text=tuple(map(_parse_token, _TEXT_TOKEN.findall(fields.get("text", "{body}")))),
        timestamp_header=fields.get("timestamp_header", header).lower(),
        timestamp_prefix=fields.get("timestamp_prefix", ""),
        tolerance_s=_parse_tolerance(fields["tolerance"]) if "tolerance" in fields else None,
        secret_encoding=fields.get("secret_encoding", ""),
    )
    _check_signed_text(scheme)
    return scheme


def _check_field(name: str, value: Any) -> None:
    if name not in _FIELDS:
        raise ValueError(f"has the unknown field {name[:40]!r}; the fields are {', '.join(_FIELDS)}")
    if not isinstance(value, str) or len(value) > scheme_field_chars_max:
        raise ValueError(f"`{name}` must be a string of up to {scheme_field_chars_max} characters")
    if name in _CHOICES and value not in _CHOICES[name]:
        raise ValueError(f"`{name}` must be one of {', '.join(_CHOICES[name])}")
    if name.endswith("header") and not HEADER_NAME.fullmatch(value):
        raise ValueError(f"`{name}` must be the name of a header, such as X-Signature")


def _parse_token(token: str) -> bytes | str:
    if token in ("{{", "}}"):
        return token[0].encode()
    if token[0] not in "{}":
        return token.encode()
    name = token[1:-1]
    if name in _PLACEHOLDERS or (name.startswith("header:") and HEADER_NAME.fullmatch(name[7:])):
        return name.lower()
    known = ", ".join(f"{{{each}}}" for each in (*_PLACEHOLDERS, "header:NAME"))
    raise ValueError(f"`text` contains {token!r}; use {known}, or write {{{{ or }}}} for a literal brace")


def _parse_tolerance(text: str) -> float:
    try:
        # A bare number would mean milliseconds, but senders state their tolerance in seconds.
        seconds = parse_duration_or_days(text) / 1e9 if text[-1:].isalpha() else 0
    except DurationInvalid:
        seconds = 0
    if not 1 <= seconds <= tolerance_days_max * 86400:
        raise ValueError(f"`tolerance` must be a duration from 1s to {tolerance_days_max}d, such as 5m")
    return seconds


def _check_signed_text(scheme: HmacScheme) -> None:
    """Reject a scheme that no request can satisfy, or that only appears to protect requests."""
    names = [part for part in scheme.text if isinstance(part, str)]
    if not {"body", "form", "url"}.intersection(names):
        raise ValueError("`text` covers none of the request's content; add {body}, {form} or {url} to it")
    if names.count("body") + names.count("form") > 1:
        raise ValueError("`text` contains the body more than once; use a single {body} or {form}")
    if f"header:{scheme.header}" in names:
        raise ValueError("`text` contains the signature's own header; remove that placeholder")
    has_timestamp = scheme.timestamp_header != scheme.header or bool(scheme.timestamp_prefix)
    if "timestamp" in names and not has_timestamp:
        raise ValueError(
            "`text` contains {timestamp}; add `timestamp_header` if the timestamp has its own header, or "
            "`timestamp_prefix` if it is a field of the signature's header"
        )
    if "timestamp" not in names and (has_timestamp or scheme.tolerance_s is not None):
        raise ValueError(
            "a timestamp that is not signed cannot prevent replays; add {timestamp} to `text`, or remove "
            "`timestamp_header`, `timestamp_prefix` and `tolerance`"
        )
