"""Turns the input digest that a runner reports into the keyed hash that is recorded for the attempt.

Each tenant and workflow has its own key. It is derived from a secret that only nodes have, and that is in no log,
snapshot or backup. Someone who has the analytics tables or a debug bundle therefore cannot guess inputs by trying them.
Rotating the secret changes all later hashes.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from typing import Final

from msgspec.msgpack import encode

from node.coordinator.state.effects import ReadyAttempt

HASH_BYTES: Final = 8


class InputHasher:
    """Computes the keyed input hashes on the leader."""

    def __init__(self) -> None:
        self.secret: Callable[[], bytes] | None = None
        """Returns the secret, which all voters share. If this is None, no hashes are recorded."""

    def hash_of(self, digest: str, ready: ReadyAttempt | None) -> str:
        """Return the hash in hex, or "" if none may be stored for this attempt."""
        if self.secret is None or ready is None:
            return ""
        x = ready.execution
        if x.key_rows or ready.program.segments[ready.attempt.segment].effect != "read":
            return ""
        key = hmac.digest(self.secret(), encode(("input hashes", x.tenant, x.workflow_id)), "sha256")
        return hmac.digest(key, digest.encode(), "sha256")[:HASH_BYTES].hex()
