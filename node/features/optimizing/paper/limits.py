"""`concurrency` and `rate` of policies in a replay, by the rules of run/limits.py."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable

from node.features.optimizing.paper.cluster import Cluster
from node.features.optimizing.paper.course import Throttle


class Ticket:
    """One who asks. `go` is called when it may begin, `refuse` in its place, `cancel` to end its execution."""

    __slots__ = ("cancel", "go", "is_over", "limits", "refuse")

    def __init__(
        self, limits: Throttle, go: Callable[[], None], refuse: Callable[[], None], cancel: Callable[[], None]
    ) -> None:
        self.limits = limits
        self.go = go
        self.refuse = refuse
        self.cancel = cancel
        self.is_over = False


class Limiter:
    """Of one replay."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._holders: dict[str, dict[Ticket, None]] = {}
        self._lines: dict[str, list[tuple[int, int, Ticket]]] = {}
        self._moments: dict[str, deque[float]] = {}
        self._number = 0

    def ask(self, ticket: Ticket, priority: int) -> None:
        """For its slot, then for its moment."""
        if ticket.limits.slot is None:
            self._pace(ticket)
            return
        name, most, on_full = ticket.limits.slot
        holders = self._holders.setdefault(name, {})
        if len(holders) >= most and on_full == "reject":
            ticket.refuse()
            return
        self._number += 1
        heapq.heappush(self._lines.setdefault(name, []), (-priority, self._number, ticket))
        if len(holders) >= most and on_full == "cancel_oldest":
            next(iter(holders)).cancel()
        self._let_in(name)

    def give_back(self, ticket: Ticket) -> None:
        """Whether it has its slot, or waits."""
        ticket.is_over = True
        if (slot := ticket.limits.slot) is not None and ticket in self._holders.get(slot[0], ()):
            del self._holders[slot[0]][ticket]
            self._cluster.at(self._cluster.now, self._let_in, slot[0])

    def _let_in(self, name: str) -> None:
        line, holders = self._lines[name], self._holders[name]
        while line:
            ticket = line[0][2]
            assert ticket.limits.slot is not None, "it waits for one"
            if not ticket.is_over and len(holders) >= ticket.limits.slot[1]:
                return
            heapq.heappop(line)
            if not ticket.is_over:
                holders[ticket] = None
                self._pace(ticket)

    def _pace(self, ticket: Ticket) -> None:
        moment = self._cluster.now
        if ticket.limits.rate is not None:
            name, burst, window_s = ticket.limits.rate
            moments = self._moments.setdefault(name, deque(maxlen=burst))
            if moments:
                moment = max(moment, moments[-1], moments[0] + window_s if len(moments) >= burst else moment)
            moments.append(moment)
        self._cluster.at(moment, self._go, ticket)

    @staticmethod
    def _go(ticket: Ticket) -> None:
        if not ticket.is_over:
            ticket.go()
