"""A request to the API, as far as regions concern it. There is none in a cluster of one region."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from node.coordinator.engine import Freshness


@dataclass(slots=True)
class Visit:
    """Somebody waits for it: where no leader can be reached, they are told so at once."""

    is_near: bool = False
    """A replica of this region may answer what it reads."""
    freshness: Freshness | None = None
    """Of the oldest such answer."""

    def read_at(self, freshness: Freshness | None) -> None:
        """A replica has answered."""
        known = self.freshness
        if freshness is not None and (known is None or freshness.applied_index < known.applied_index):
            self.freshness = freshness


visiting: Final[ContextVar[Visit | None]] = ContextVar("thaiyyal_visit", default=None)


def reads_near() -> bool:
    """May a replica of this region answer the running task?"""
    visit = visiting.get()
    return visit is not None and visit.is_near
