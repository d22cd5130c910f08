"""Simulates the `concurrency` and `rate` limits of policies, by the same rules as the coordinator."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable

from node.features.optimizer.simulation.cluster import VirtualCluster
from node.features.optimizer.simulation.workflow_model import SimulatedLimits


class LimitTicket:
    """A request to pass a limit.

    `start` is called when it is admitted, `refuse` if it is rejected, and `cancel` to end its execution.
    """

    __slots__ = ("cancel", "is_over", "limits", "refuse", "start")

    def __init__(
        self,
        limits: SimulatedLimits,
        start: Callable[[], None],
        refuse: Callable[[], None],
        cancel: Callable[[], None],
    ) -> None:
        self.limits = limits
        self.start = start
        self.refuse = refuse
        self.cancel = cancel
        self.is_over = False


class SimulatedLimiter:
    """Enforces the concurrency and rate limits in one replay."""

    def __init__(self, cluster: VirtualCluster) -> None:
        self._cluster = cluster
        self._holders: dict[str, dict[LimitTicket, None]] = {}
        self._queues: dict[str, list[tuple[int, int, LimitTicket]]] = {}
        self._start_times: dict[str, deque[float]] = {}
        self._number = 0

    def acquire(self, ticket: LimitTicket, priority: int) -> None:
        """Queue the ticket for a concurrency slot, and then for the rate limit."""
        if ticket.limits.slot is None:
            self._pace(ticket)
            return
        name, limit, on_full = ticket.limits.slot
        holders = self._holders.setdefault(name, {})
        if len(holders) >= limit and on_full == "reject":
            ticket.refuse()
            return
        self._number += 1
        heapq.heappush(self._queues.setdefault(name, []), (-priority, self._number, ticket))
        if len(holders) >= limit and on_full == "cancel_oldest":
            next(iter(holders)).cancel()
        self._admit(name)

    def release(self, ticket: LimitTicket) -> None:
        """Release the ticket's slot, or withdraw the ticket if it is still waiting."""
        ticket.is_over = True
        if (slot := ticket.limits.slot) is not None and ticket in self._holders.get(slot[0], ()):
            del self._holders[slot[0]][ticket]
            self._cluster.call_at(self._cluster.now, self._admit, slot[0])

    def _admit(self, name: str) -> None:
        queue, holders = self._queues[name], self._holders[name]
        while queue:
            ticket = queue[0][2]
            assert ticket.limits.slot is not None, "it waits for one"
            if not ticket.is_over and len(holders) >= ticket.limits.slot[1]:
                return
            heapq.heappop(queue)
            if not ticket.is_over:
                holders[ticket] = None
                self._pace(ticket)

    def _pace(self, ticket: LimitTicket) -> None:
        start_at = self._cluster.now
        if ticket.limits.rate is not None:
            name, burst, window_s = ticket.limits.rate
            start_times = self._start_times.setdefault(name, deque(maxlen=burst))
            if start_times:
                start_at = max(
                    start_at,
                    start_times[-1],
                    start_times[0] + window_s if len(start_times) >= burst else start_at,
                )
            start_times.append(start_at)
        self._cluster.call_at(start_at, self._start, ticket)

    @staticmethod
    def _start(ticket: LimitTicket) -> None:
        if not ticket.is_over:
            ticket.start()
