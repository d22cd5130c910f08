"""The timeout after which a suspect is declared dead (Lifeguard, section IV-B: LHA-Suspicion).

The timeout starts at its maximum and shrinks with each independent accuser. A single accuser may be slow itself, but
several rarely are. This module reads no clock.
"""

from __future__ import annotations

import math

from gossip.messages import NodeId


def suspicion_min_s(mult: int, members: int, period_s: float) -> float:
    """Return the minimum timeout, mult · max(1, log10 n) · T. As in memberlist, n includes this node."""
    return mult * max(1.0, math.log10(max(1, members))) * period_s


def confirmations_wanted(wanted: int, members: int) -> int:
    """Return k, the number of confirmations that minimize the timeout, or 0 if the cluster is too small.

    The suspect and the first accuser cannot confirm, which leaves n - 2 members. memberlist derives `wanted` from the
    multiplier (mult - 2), but here it is a separate setting.
    """
    return wanted if members - 2 >= wanted else 0


def suspicion_timeout_s(*, confirmations: int, wanted: int, min_s: float, max_s: float) -> float:
    """Return the timeout max - (max - min) · ln(c + 1) / ln(k + 1), rounded down to milliseconds.

    The result is never below min, and equals min for k = 0.
    """
    if wanted < 1:
        return min_s
    share = math.log(confirmations + 1) / math.log(wanted + 1)
    floored = math.floor(1000.0 * (max_s - share * (max_s - min_s))) / 1000.0
    return max(min_s, floored)


class Suspicion:
    """Tracks the accusers and the deadline of one suspected member.

    Invariant: `started_at + min_s <= deadline <= started_at + max_s`. Only `delay`, which shifts the whole suspicion,
    moves the deadline later.
    """

    __slots__ = ("_max_s", "_min_s", "accusers", "deadline", "incarnation", "started_at", "wanted")

    def __init__(
        self,
        *,
        now: float,
        first_accuser: NodeId,
        incarnation: int,
        wanted: int,
        min_s: float,
        max_s: float,
    ) -> None:
        self.started_at = now
        self.incarnation = incarnation
        self.accusers = {first_accuser}
        self.wanted = wanted
        self._min_s = min_s
        self._max_s = max_s
        self.deadline = now + self._timeout_s()

    def confirm(self, accuser: NodeId) -> bool:
        """Count a confirmation. Return False if the accuser is already known or k confirmations exist."""
        if len(self.accusers) > self.wanted or accuser in self.accusers:
            return False
        self.accusers.add(accuser)
        self.deadline = self.started_at + self._timeout_s()
        return True

    def shorten_to_minimum(self) -> None:
        """Reduce the timeout to its minimum, because another member has already waited for a full one."""
        self.wanted = 0
        self.deadline = self.started_at + self._min_s

    def delay(self, by_s: float) -> None:
        """Give the suspect `by_s` more time to refute, because this process was stalled for that long."""
        self.started_at += by_s
        self.deadline += by_s

    def _timeout_s(self) -> float:
        return suspicion_timeout_s(
            confirmations=len(self.accusers) - 1, wanted=self.wanted, min_s=self._min_s, max_s=self._max_s
        )
