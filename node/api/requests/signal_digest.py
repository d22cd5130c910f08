"""Computes the digest with which the leader detects that a signal reuses an idempotency key."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256


def signal_digest(name: str, payload: bytes, step: str = "", path: Sequence[int] = ()) -> str:
    """Return the digest that distinguishes a repeated signal from another one with the same idempotency key.

    It is computed before the payload is encrypted. The leader stores it in the same form as a business key, so that
    it cannot confirm a guess of an encrypted payload.
    """
    return sha256(ascii((name, step, *path)).encode() + payload).hexdigest()[:16]
