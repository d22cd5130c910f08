"""The hash that is recorded of what an attempt has asked for, made of the digest that its runner reports.

The key is of one tenant and workflow. It follows from a secret that only nodes have, and that is in no log, snapshot or
backup: who has the tables or a bundle cannot try out inputs. When that secret is replaced, so are all hashes from then
on.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from typing import Final

from msgspec.msgpack import encode

from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.feature_levels import OPTIMIZING_LEVEL

HASH_BYTES: Final = 8


class InputHasher:
    """Of one leader."""

    def __init__(self) -> None:
        self.secret: Callable[[], bytes] | None = None
        """The same on every voter. None: nothing is recorded."""

    def hash_of(self, digest: str, ready: ReadyAttempt | None, level: int) -> str:
        """In hex. Empty where none may be kept, whatever a runner says. `level`: that of the cluster."""
        if self.secret is None or ready is None or level < OPTIMIZING_LEVEL:
            return ""
        x = ready.execution
        if x.key_rows or ready.program.segments[ready.attempt.segment].effect != "read":
            return ""
        key = hmac.digest(self.secret(), encode(("input hashes", x.tenant, x.workflow_id)), "sha256")
        return hmac.digest(key, digest.encode(), "sha256")[:HASH_BYTES].hex()
