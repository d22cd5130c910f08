"""Join tokens, which an operator copies from the cluster to a new machine.

A token has two parts. The CA fingerprint lets the new node authenticate the cluster before it sends any secret. The
secret proves to the cluster that the join is authorized. The cluster stores only the secret's SHA-256, which is safe
because the secret has at least 128 random bits.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
from dataclasses import dataclass, field
from typing import Final

from node.errors import RequestInvalid

FINGERPRINT_BYTES: Final = 32
SECRET_BYTES_MIN: Final = 16
SECRET_BYTES_MAX: Final = 64
_PREFIX: Final = "tnj1"
_TEXT_CHARS_MAX: Final = 512


class TokenInvalid(RequestInvalid):
    """The text is not a valid join token. The message names the faulty part, but never quotes it."""

    code = "token_invalid"


@dataclass(frozen=True, slots=True)
class JoinToken:
    """A join token. `text` is the form that people copy, and the repr omits the secret."""

    ca_fingerprint: bytes
    secret: bytes = field(repr=False)

    def __post_init__(self) -> None:
        if len(self.ca_fingerprint) != FINGERPRINT_BYTES:
            raise TokenInvalid(f"a CA fingerprint must have {FINGERPRINT_BYTES} bytes")
        if not SECRET_BYTES_MIN <= len(self.secret) <= SECRET_BYTES_MAX:
            raise TokenInvalid(f"a token's secret must have {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes")

    @property
    def text(self) -> str:
        return f"{_PREFIX}-{_to_text(self.ca_fingerprint)}-{_to_text(self.secret)}"


def parse(text: str) -> JoinToken:
    """Parse a join token, ignoring case and surrounding whitespace. Raises `TokenInvalid`."""
    text = text.strip().lower()
    if not text:
        raise TokenInvalid(
            "the join token is empty; create one by running `thaiyyal-node cluster tokens create` on a member"
        )
    parts = text.split("-") if len(text) <= _TEXT_CHARS_MAX else []
    if len(parts) != 3 or parts[0] != _PREFIX:
        raise TokenInvalid(
            f"this is not a join token, which looks like {_PREFIX}-…-…; create one by running "
            "`thaiyyal-node cluster tokens create` on a member"
        )
    fingerprint, secret = _from_text(parts[1]), _from_text(parts[2])
    if fingerprint is None or len(fingerprint) != FINGERPRINT_BYTES:
        raise TokenInvalid("the middle part of the join token is damaged; copy the whole token again")
    if secret is None or not SECRET_BYTES_MIN <= len(secret) <= SECRET_BYTES_MAX:
        raise TokenInvalid("the last part of the join token is damaged; copy the whole token again")
    return JoinToken(fingerprint, secret)


def secret_hash(secret: bytes) -> bytes:
    """Return the hash that the cluster stores instead of the secret."""
    return hashlib.sha256(secret).digest()


def _to_text(value: bytes) -> str:
    return base64.b32encode(value).decode().rstrip("=").lower()


def _from_text(text: str) -> bytes | None:
    """Decode the text, or return None if `_to_text` could not have produced it."""
    try:
        value = base64.b32decode(text.upper() + "=" * (-len(text) % 8))
    except binascii.Error, ValueError:
        return None
    return value if _to_text(value) == text else None
