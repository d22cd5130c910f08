"""A request to the API, as far as regions concern it. There is none in a cluster of one region."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from node.coordinator.engine import ReplicaFreshness


@dataclass(slots=True)
class RegionalRequest:
    """Somebody waits for it: where no leader can be reached, they are told so at once."""

    is_near: bool = False
    """A replica of this region may answer what it reads."""
    freshness: ReplicaFreshness | None = None
    """Of the oldest such answer."""

    def record_read(self, freshness: ReplicaFreshness | None) -> None:
        """A replica has answered."""
        known = self.freshness
        if freshness is not None and (known is None or freshness.applied_index < known.applied_index):
            self.freshness = freshness


current_regional_request: Final[ContextVar[RegionalRequest | None]] = ContextVar(
    "thaiyyal_visit", default=None
)


def allows_local_reads() -> bool:
    """May a replica of this region answer the running task?"""
    request = current_regional_request.get()
    return request is not None and request.is_near
