"""Why the scrubs of nodes fail, as they have told the leader. It is not in the log, which a full disk may not take:
each try tells it again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from msgspec import Struct

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ScrubFailure(Struct, frozen=True, array_like=True):
    """Of a node's last try."""

    number: int  # of the scrub
    text: str
    is_full: bool  # its disk: that does not pass by itself


_reported: Final[WeakKeyDictionary[Coordinator, dict[str, ScrubFailure]]] = WeakKeyDictionary()


def scrub_failures_of(leader: Coordinator) -> dict[str, ScrubFailure]:
    """By node."""
    return _reported.setdefault(leader, {})
