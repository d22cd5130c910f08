"""Detects whether a node that is eligible to vote is a standby, which receives no Raft log.

A standby's replica is empty, or dates from when it last voted. A node is not notified when it is removed from the Raft
configuration, so its own log still lists it. It notices because a leader acknowledges its heartbeats but sends it no
Raft messages.

Without a leader, the last result remains in effect. A partitioned voter keeps using its replica, and a standby does not
start to.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

NO_REPLICATION_S: Final = 3.0
"""The time without Raft messages after which a node is a standby. It spans several heartbeats of an idle log."""


class StandbyDetector:
    """Decides whether a node with a replica is a standby. It does no I/O."""

    def __init__(self) -> None:
        self.is_in_configuration = False
        """Whether the local Raft configuration lists this node as a voter or learner."""
        self.unheard_s: Callable[[], float] = lambda: inf
        """The seconds since this node last received a Raft message from a leader, or was the leader."""
        self.unconfirmed_s: Callable[[], float] = lambda: inf
        """The seconds since this node sent the last heartbeat that a leader acknowledged."""
        self.leads = False

    def is_standby(self) -> bool:
        """Return whether the node is a standby, whose replica must not be used for decisions."""
        if self.leads:
            return False
        return not self.is_in_configuration or self.unheard_s() > self.unconfirmed_s() + NO_REPLICATION_S
