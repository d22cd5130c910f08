"""Whom a node lets in that has just started, and cannot know yet who was removed while it was off. Pure.

Until it knows, it takes no links and answers no questions of others, but for the raft links of those who vote by the
log here: without them nobody would ever lead again after all nodes were off. Links that it dials itself are another
matter: a node without a list of its own has to ask somebody. When no leader can be heard for `patience_s`, nobody
knows better than the list that is here: then those who are on it come in.

A voter hears from its log. So other links that did not come up at the first try can wait for that: when all nodes start
at once they would be refused again and again, each time after a TLS handshake, while the machines are busy.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import Final

from node.peers.settings import TrafficClass

ADMISSION_WAIT_S: Final = 5.0
"""For a first word of a leader, from the moment in which the log is open."""


class PeerAdmission:
    """Asked at each hello and at each question. `begin` when the log is open, `open` when a leader has been heard."""

    def __init__(
        self,
        *,
        members: Callable[[], Collection[str]],
        voters: Callable[[], Collection[str]],
        clock: Callable[[], float],
        node_id: str = "",
        patience_s: float = ADMISSION_WAIT_S,
    ) -> None:
        """`members`: ids by the list here; empty where there is none. `voters`: by the log here, empty before `begin`.
        `node_id`: of this node."""
        self._members = members
        self._voters = voters
        self._clock = clock
        self._patience_s = patience_s
        self._node_id = node_id
        self._was_member = node_id in members()
        self._patient_until = math.inf
        self.is_open = False

    def begin(self) -> None:
        """From now on a leader might be heard."""
        self._patient_until = self._clock() + self._patience_s

    def open(self) -> None:
        """Who was removed is known, and refused by name."""
        self.is_open = True

    def should_delay_redial(self, cls: TrafficClass) -> bool:
        """Is it too early to dial again for a link that nobody asks for yet?"""
        if self.is_open or cls is TrafficClass.RAFT or self._clock() >= self._patient_until:
            return False
        return self._was_member if self._patient_until == math.inf else self._node_id in self._voters()

    def rejection_reason(self, peer: str, cls: TrafficClass) -> str:
        """Why `peer` has to come again later: continues a sentence that begins with this node's name. "": it may in."""
        if self.is_open or (cls is TrafficClass.RAFT and peer in self._voters()):
            return ""
        if self._clock() < self._patient_until:
            return "has just started, and does not know yet who is a member"
        members = self._members()
        if cls is TrafficClass.RAFT or not members or peer in members:
            return ""
        return "has found no leader yet, and does not know of us"
