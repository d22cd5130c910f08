"""The scrub failures that nodes have reported to the leader.

They are held in memory only, because a full disk may not accept log entries. Each failed attempt reports again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from msgspec import Struct

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ScrubFailure(Struct, frozen=True, array_like=True):
    """The reason why a node's last scrub attempt failed."""

    number: int  # the scrub's number
    text: str
    is_full: bool  # the disk is full, which needs an operator


_reported: Final[WeakKeyDictionary[Coordinator, dict[str, ScrubFailure]]] = WeakKeyDictionary()


def scrub_failures_of(leader: Coordinator) -> dict[str, ScrubFailure]:
    """Return the leader's mutable mapping of failures by node id."""
    return _reported.setdefault(leader, {})
