"""Decides which peers a node admits after startup, before it knows which nodes were removed while it was down.

Until it knows, it accepts no connections or requests, except Raft connections from the voters in its own log. Without
those, no leader could be elected after a full shutdown. Outgoing connections are allowed, because a node without a
member list has to get one. If no leader is heard within `patience_s`, the local member list is the best information,
and its members are admitted.

A voter learns about removals through Raft, so it delays redialling its other connections until it knows them. When all
nodes start together, those would otherwise be rejected repeatedly, each after a TLS handshake on a busy machine.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import Final

from node.peers.settings import TrafficClass

ADMISSION_WAIT_S: Final = 5.0
"""The time to wait for a leader after the log has been opened."""


class PeerAdmission:
    """Checks each handshake and request, without I/O. Call `begin` when the log is open, and `open` on
    leader contact.
    """

    def __init__(
        self,
        *,
        members: Callable[[], Collection[str]],
        voters: Callable[[], Collection[str]],
        clock: Callable[[], float],
        node_id: str = "",
        patience_s: float = ADMISSION_WAIT_S,
    ) -> None:
        """Create the check for the node `node_id`.

        `members` returns the local member list, which may be empty. `voters` returns the voters in the local log, and
        is empty before `begin`.
        """
        self._members = members
        self._voters = voters
        self._clock = clock
        self._patience_s = patience_s
        self._node_id = node_id
        self._was_member = node_id in members()
        self._patient_until = math.inf
        self.is_open = False

    def begin(self) -> None:
        """Start waiting for a leader."""
        self._patient_until = self._clock() + self._patience_s

    def open(self) -> None:
        """Lift the restriction, because removed nodes are now known and are rejected by id."""
        self.is_open = True

    def should_delay_redial(self, cls: TrafficClass) -> bool:
        """Return whether to postpone redialling a connection that nothing needs yet."""
        if self.is_open or cls is TrafficClass.RAFT or self._clock() >= self._patient_until:
            return False
        return self._was_member if self._patient_until == math.inf else self._node_id in self._voters()

    def rejection_reason(self, peer: str, cls: TrafficClass) -> str:
        """Return why `peer` must retry later, as a phrase to follow this node's name, or "" to admit it."""
        if self.is_open or (cls is TrafficClass.RAFT and peer in self._voters()):
            return ""
        if self._clock() < self._patient_until:
            return "has just started, and does not know the cluster's members yet"
        members = self._members()
        if cls is TrafficClass.RAFT or not members or peer in members:
            return ""
        return "has not found a leader yet, and does not know this node"
