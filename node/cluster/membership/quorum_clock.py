"""What the voters' clocks show together: dates go by it, so that one wrong clock starts nothing early.

A moment has come when a majority of the voters' clocks show it: their median; of an even number the lower of the two in
the middle. A clock that nobody has told of has not shown it. So a new leader lets no date come until it has heard of a
majority, which takes a second: each voter tells its wall time with its facts (facts.py).

What was told goes on with the time that passes here, sleeps included: a step of the own clock moves nobody else's.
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
"""Ten words of each voter. Whoever leads reaches a majority, but the log has links of its own: those for calls may be
down, or a voter too busy to tell anything. Dates do not wait for that for ever."""
CLOCK_AGE_MAX_S: Final = 3600.0
"""So long the clock of a voter that is away counts: two drift apart by less than half a second meanwhile."""
BACKWARD_TOLERANCE_S: Final = 2.0
"""Words that a busy leader takes late make all others' clocks look slow for a second. What has just come must not be
still to come then."""
NEVER: Final = float("-inf")


def majority_time(clocks: Iterable[float], voters: int) -> float:
    """The latest moment that a majority of so many voters' clocks show. -inf: `clocks` has too few of them."""
    latest_first = sorted(clocks, reverse=True)
    needed = majority(voters)
    return latest_first[needed - 1] if len(latest_first) >= needed else NEVER


class QuorumClock:
    """Of use while this node leads."""

    def __init__(
        self,
        node_id: str,
        clock: Clock,
        facts_registry: NodeFactsRegistry,
        voters: Callable[[], Collection[str]],
    ) -> None:
        """`book`: goes by the monotonic time of `clock`."""
        self._node_id = node_id
        self._clock = clock
        self._facts_registry = facts_registry
        self._voters = voters
        self._since = clock.monotonic()
        self._latest = NEVER
        self._lacking_since: float | None = None
        self._has_warned = False

    def reset(self) -> None:
        """Another term: what was told before may have been set right since, and does not count."""
        self._since = self._clock.monotonic()
        self._latest = NEVER
        self._lacking_since = None
        self._has_warned = False

    def now(self) -> float:
        """Unix seconds that dates go by; -inf: none comes yet. Stands still rather than go back by up to STANDS_S.

        When the clocks of a majority are not to be known, for older releases tell none or CLOCKS_WAIT_S are over, it
        is the earliest that is known: with no other, the own.
        """
        voters = self._voters() or (self._node_id,)
        known, not_reporting = self._estimate_clocks(voters)
        now = majority_time(known.values(), len(voters))
        if now > NEVER:
            self._lacking_since = None
            if not now < self._latest <= now + BACKWARD_TOLERANCE_S:
                self._latest = now
            return self._latest
        if len(voters) - not_reporting >= majority(len(voters)) and not self._has_waited(known, voters):
            return NEVER
        return min(known.values(), default=self._clock.wall())

    def ahead_s(self, node_id: str) -> float | None:
        """How far a node's clock is ahead of what dates go by; None when either is not known."""
        wall = self._estimate_clocks([node_id])[0].get(node_id)
        if wall is None:
            return None
        voters = self._voters()
        now = majority_time(self._estimate_clocks(voters)[0].values(), len(voters))
        return wall - now if now > NEVER else None

    def _estimate_clocks(self, node_ids: Collection[str]) -> tuple[dict[str, float], int]:
        """What the clocks of these show now, as far as it is known; and how many of them never tell theirs."""
        now = self._clock.monotonic()
        known: dict[str, float] = {}
        not_reporting = 0
        for node_id in node_ids:
            reported_at, facts = self._facts_registry.last(node_id)
            if node_id == self._node_id:
                known[node_id] = self._clock.wall()
            elif facts is None or reported_at < max(self._since, now - CLOCK_AGE_MAX_S):
                continue
            elif 0.0 < facts.wall < float("inf"):
                known[node_id] = facts.wall + now - reported_at
            else:
                not_reporting += 1
        return known, not_reporting

    def _has_waited(self, known: Collection[str], voters: Collection[str]) -> bool:
        """Is it in vain to wait for more?"""
        now = self._clock.monotonic()
        if self._lacking_since is None:
            self._lacking_since = now
        if now - self._lacking_since < CLOCKS_WAIT_S:
            return False
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                "too few voters tell their clocks; dates go by the earliest that is known",
                extra={"event": "cluster.clocks_unknown", "known": sorted(known), "voters": sorted(voters)},
            )
        return True
