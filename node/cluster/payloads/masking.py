"""The extension point that decides which classified values a reader sees, and which are masked."""

from __future__ import annotations

from collections.abc import Collection
from contextvars import ContextVar
from typing import Final

from node.authorization.caller import current_caller
from node.authorization.permissions import Permission, permits
from node.cluster.classified_data import NO_KEY
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.state.extensions import Extension
from node.values.class_keys import ClassKeys, MaskFunction
from node.values.classified_format import KeyScope, mask

recorded_reads: Final[ContextVar[set[tuple[bytes, str]] | None]] = ContextVar(
    "thaiyyal_on_record", default=None
)
"""The (row, data class) pairs whose reads are already recorded for this request. The API server sets it per
request.
"""


class ReaderKeys(Extension):
    """Gets the keys for a response. Without a feature, this class masks every value."""

    is_exclusive = True

    async def keys_for_reader(
        self,
        call_leader: LeaderCaller,
        tenant: str,
        tenant_key: bytes,
        locks: Collection[KeyScope],
        *,
        is_own: bool = False,
    ) -> tuple[ClassKeys, MaskFunction]:
        """Return the keys that the caller may use, and a function that masks all other values.

        `is_own` means that the values belong to an execution that the caller has just started, which is already
        recorded. Raises `Unavailable`.
        """
        return ClassKeys(tenant_key), lambda lock: mask(lock.classes, NO_KEY)

    async def shows_credentials(self, call_leader: LeaderCaller, tenant: str) -> bool:
        """Return whether the caller may read credentials (node/values/credentials.py)."""
        return permits(current_caller(), Permission.DATA_READ)
