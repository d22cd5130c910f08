"""Whether the log still comes to a node that may vote. A standby's replica is empty, or as old as its last vote.

A node that is taken out of the log's members is not told so: its own log goes on naming it. It sees it by this, that a
leader answers its heartbeats and sends it nothing of the log. Without any leader the last finding stands, so a voter
that is cut off goes on by its replica, and a standby does not begin to.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

NO_REPLICATION_S: Final = 3.0
"""Several heartbeats of a log that rests."""


class StandbyDetector:
    """Of one node with a replica. Pure."""

    def __init__(self) -> None:
        self.is_in_configuration = False
        """As a voter or a learner, by the log here."""
        self.unheard_s: Callable[[], float] = lambda: inf
        """Since a leader has spoken to the log here, or this node has led."""
        self.unconfirmed_s: Callable[[], float] = lambda: inf
        """Since the last heartbeat was sent that a leader has answered."""
        self.leads = False

    def is_standby(self) -> bool:
        """Then nothing is to be decided by its replica."""
        if self.leads:
            return False
        return not self.is_in_configuration or self.unheard_s() > self.unconfirmed_s() + NO_REPLICATION_S
