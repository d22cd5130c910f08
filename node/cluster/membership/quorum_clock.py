"""Combines the voters' clocks, so that one wrong clock cannot make scheduled work start early.

A time is reached when a majority of the voters' clocks show it. That is their median, or the lower middle value of an
even number. An unreported clock counts as not having reached it. A new leader therefore lets nothing become due until a
majority has reported, which takes about a second (`facts.py`).

Reported times are advanced by the local elapsed time, including suspend, so a jump of the local clock does not affect
the others.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable
from typing import Final

from node.cluster.membership.autopilot import majority
from node.cluster.membership.facts import NodeFactsRegistry
from node.coordinator.clock import Clock

log = logging.getLogger(__name__)

CLOCKS_WAIT_S: Final = 10.0
"""The longest wait for a majority of the clocks, equal to ten reports.

A leader always reaches a majority over Raft, but the separate RPC connections may be down, or a voter may be too busy
to report.
"""
CLOCK_AGE_MAX_S: Final = 3600.0
"""How long an absent voter's clock still counts. Two clocks drift apart by less than half a second in this time."""
BACKWARD_TOLERANCE_S: Final = 2.0
"""The agreed time stands still instead of going back by up to this many seconds.

A busy leader processes reports late, which makes the other clocks look slow for a second. A time that was reached must
stay reached.
"""
NEVER: Final = float("-inf")


def majority_time(clocks: Iterable[float], voters: int) -> float:
    """Return the latest time that a majority of `voters` clocks have reached, or -inf if too few are known."""
    latest_first = sorted(clocks, reverse=True)
    needed = majority(voters)
    return latest_first[needed - 1] if len(latest_first) >= needed else NEVER


class QuorumClock:
    """The calendar time on which a majority of the voters agree. Meaningful only on the leader."""

    def __init__(
        self,
        node_id: str,
        clock: Clock,
        facts_registry: NodeFactsRegistry,
        voters: Callable[[], Collection[str]],
    ) -> None:
        """Create the clock. `facts_registry` must use the monotonic time of `clock`."""
        self._node_id = node_id
        self._clock = clock
        self._facts_registry = facts_registry
        self._voters = voters
        self._since = clock.monotonic()
        self._latest = NEVER
        self._lacking_since: float | None = None
        self._has_warned = False

    def reset(self) -> None:
        """Ignore earlier reports in a new term, because the clocks may have been corrected since."""
        self._since = self._clock.monotonic()
        self._latest = NEVER
        self._lacking_since = None
        self._has_warned = False

    def now(self) -> float:
        """Return the agreed Unix time, or -inf while waiting for reports.

        The time stands still instead of going back by up to `BACKWARD_TOLERANCE_S`. If no majority is known after
        `CLOCKS_WAIT_S`, the earliest known clock is used. That may be this node's own.
        """
        voters = self._voters() or (self._node_id,)
        known = self._estimate_clocks(voters)
        now = majority_time(known.values(), len(voters))
        if now > NEVER:
            self._lacking_since = None
            if not now < self._latest <= now + BACKWARD_TOLERANCE_S:
                self._latest = now
            return self._latest
        if not self._has_waited(known, voters):
            return NEVER
        return min(known.values(), default=self._clock.wall())

    def ahead_s(self, node_id: str) -> float | None:
        """Return how far a node's clock is ahead of the agreed time, or None if either is unknown."""
        wall = self._estimate_clocks([node_id]).get(node_id)
        if wall is None:
            return None
        voters = self._voters()
        now = majority_time(self._estimate_clocks(voters).values(), len(voters))
        return wall - now if now > NEVER else None

    def _estimate_clocks(self, node_ids: Collection[str]) -> dict[str, float]:
        """Return the estimated current time of each known clock."""
        now = self._clock.monotonic()
        known: dict[str, float] = {}
        for node_id in node_ids:
            reported_at, facts = self._facts_registry.last(node_id)
            if node_id == self._node_id:
                known[node_id] = self._clock.wall()
            elif facts is None or reported_at < max(self._since, now - CLOCK_AGE_MAX_S):
                continue
            elif 0.0 < facts.wall < float("inf"):
                known[node_id] = facts.wall + now - reported_at
        return known

    def _has_waited(self, known: Collection[str], voters: Collection[str]) -> bool:
        """Return whether the wait for more reports has timed out."""
        now = self._clock.monotonic()
        if self._lacking_since is None:
            self._lacking_since = now
        if now - self._lacking_since < CLOCKS_WAIT_S:
            return False
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                "too few voters have reported their clocks; using the earliest known time for dates",
                extra={"event": "cluster.clocks_unknown", "known": sorted(known), "voters": sorted(voters)},
            )
        return True
