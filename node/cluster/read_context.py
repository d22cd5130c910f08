"""The region-related state of the current API request. It is not set in a single-region cluster."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from node.coordinator.engine import ReplicaFreshness
from node.errors import NotFound, Unavailable


@dataclass(slots=True)
class RegionalRequest:
    """An API request in a multi-region cluster. A client is waiting, so it fails fast if no leader is reachable."""

    allows_local_read: bool = False
    """Whether a replica in this region may serve the request's reads."""
    freshness: ReplicaFreshness | None = None
    """The freshness of the oldest replica response that the request used."""

    def record_read(self, freshness: ReplicaFreshness | None) -> None:
        """Record the freshness of a replica's response."""
        known = self.freshness
        if freshness is not None and (known is None or freshness.applied_index < known.applied_index):
            self.freshness = freshness


current_regional_request: Final[ContextVar[RegionalRequest | None]] = ContextVar(
    "thaiyyal_visit", default=None
)


def allows_local_reads() -> bool:
    """Return whether a replica in this region may serve the running task's reads."""
    request = current_regional_request.get()
    return request is not None and request.allows_local_read


def unconfirmed_not_found(missing: NotFound, why: Unavailable) -> Unavailable:
    """Return the error that replaces a replica's `NotFound` when no leader can confirm it."""
    return Unavailable(f"{missing.message} in this region, but it may be in another: {why.message}")
