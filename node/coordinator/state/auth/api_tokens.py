"""Tokens of the API: what a person or a program outside the cluster shows to be let in.

A token is an id, which lists show, and a secret of 256 random bits, of which the cluster keeps only the SHA-256: there
is nothing to guess from it. Its text begins with `tna1-`, so that scanners for leaked secrets can know it.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from typing import Final, NamedTuple

from msgspec import Struct

PREFIX: Final = "tna1-"
ALL_TENANTS: Final = "*"
_TOKEN_PATTERN: Final = re.compile(r"tna1-([0-9a-f]{12})-([0-9a-f]{64})", re.ASCII)
EXTERNAL_LOGIN_PREFIXES: Final = ("jwt:", "cert:")
"""How logins begin that the cluster does not give itself."""


class ApiToken(Struct, frozen=True, array_like=True):
    """What the cluster knows of a token. Times are cluster time."""

    id: str
    hash: bytes
    name: str
    tenant: str
    """The one that it is for, or `ALL_TENANTS`."""
    role: str
    created_at: float
    expires_at: float
    created_by: str = ""
    requests_per_s_max: float = 0.0
    """On each node; 0: no limit of its own."""
    used_at: float = 0.0
    """When it was last seen, to the minute; 0: never."""
    above_until: float = 0.0
    """So long no rule binds its holder, only the role: whoever reads a voter's disk has made it, to mend the rules."""
    made_through: str = ""
    """`maker` of the token by which it was made."""
    documents_only: bool = False
    """Its holder may run the tenant's trusted documents of GraphQL, and ask nothing else. From feature level 12 on."""
    suspended: bool = False
    """The token is rejected until an admin confirms it, after a restore or recovery. From feature level 20 on."""

    @property
    def external_creator(self) -> str:
        """The login from outside the cluster that has made it, by itself or through other tokens: whoever shows it may
        be that person. "": none has."""
        return self.created_by if self.created_by.startswith(EXTERNAL_LOGIN_PREFIXES) else self.made_through


class NewTokenSecret(NamedTuple):
    """A token that nobody has yet. `text` is shown once."""

    id: str
    hash: bytes
    text: str


def new_secret() -> NewTokenSecret:
    """From the system's randomness."""
    id, secret = secrets.token_hex(6), secrets.token_hex(32)
    return NewTokenSecret(id, _hash(secret), f"{PREFIX}{id}-{secret}")


def parse(text: str) -> tuple[str, str] | None:
    """(id, secret); None for what is no token."""
    found = _TOKEN_PATTERN.fullmatch(text)
    return (found[1], found[2]) if found else None


def matches(token: ApiToken, secret: str) -> bool:
    """In constant time."""
    return hmac.compare_digest(token.hash, _hash(secret))


def _hash(secret: str) -> bytes:
    return hashlib.sha256(secret.encode()).digest()
