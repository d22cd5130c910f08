"""Admission control for clients that wait for the result of their start.

Work that nobody waits for may form a queue of 100,000 executions. That serves a waiting client badly: at three times
the workers' throughput, each second of overload would add two seconds to every wait. Such a client is therefore
admitted only in these cases:

- The workers of its queues accept more tasks at once than there are waiting clients, so its task is dispatched
  immediately.
- These queues are empty, and the workers have capacity beyond the pending commands. The other clients are then waiting
  for something else, such as a timer or a signal.
- The load is a burst. Nobody was rejected for `CALM_S`, and either fewer than `clients_waiting_min` clients wait, no
  task has waited longer than `BURST_S`, or the number of clients is falling, as it does after a pause of the machine.

A worker's prefetch window (scheduling/prefetch.py) holds about 50 ms of work, or one task more than it has runners. An
admitted client's wait is therefore bounded by the duration of the tasks, without any tuning.

Batch starts are bulk work, and are queued even if their client waits. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, Protocol

from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.errors import Overloaded

LIMIT: Final = "clients_waiting_min"
CALM_S: Final = 1.0
BURST_S: Final = 0.03
"""A queue that drains within this time is a burst, as in CoDel."""
TREND_S: Final = 0.1
"""A longer-lasting queue means overload, unless the number of waiting clients has fallen over this interval."""
STEEP_GROWTH_FACTOR: Final = 1.25
"""If the number of clients grows by this factor, overload is detected after only `BURST_S`."""
LONG_QUEUE_FACTOR: Final = 2
"""A queue counts as long at this multiple of the workers' capacity."""
CAPACITY_TTL_S: Final = 0.01
"""How long the workers' capacity is cached, because computing it visits every worker."""
IDLE_MAX: Final = 256
"""The number of client groups at which the empty ones are dropped."""


class PendingCommands(Protocol):
    """The proposer's count of pending commands."""

    @property
    def commands_pending(self) -> int:
        """The number of commands that are not applied yet."""
        ...


class _ClientGroup:
    """Clients whose workflows use the same queues."""

    __slots__ = ("capacity", "capacity_at", "counted", "counted_at", "is_too_much", "refused_at", "waiting")

    def __init__(self) -> None:
        self.waiting = 0
        self.refused_at = float("-inf")
        self.capacity = 0
        self.capacity_at = float("-inf")
        self.counted = 0  # Clients at `counted_at`, or 0 if no task has waited long.
        self.counted_at = 0.0
        self.is_too_much = False

    def is_standing_queue(self, wait_s: float, now: float) -> bool:
        """Return whether the queue is persistent rather than a burst. `wait_s` is the wait of its oldest task."""
        if wait_s < BURST_S:
            self.counted, self.is_too_much = 0, False
        elif not self.counted:
            self.counted, self.counted_at = self.waiting, now
        elif now - self.counted_at >= (BURST_S if self._is_steep() else TREND_S):
            self.is_too_much = self.waiting >= self.counted
            self.counted, self.counted_at = self.waiting, now
        return self.is_too_much

    def _is_steep(self) -> bool:
        """Return whether the queue is both growing fast and long.

        Growth alone is not enough: after a pause, starts arrive over several loop iterations, and short ones finish
        quickly.
        """
        return self.waiting > max(STEEP_GROWTH_FACTOR * self.counted, LONG_QUEUE_FACTOR * self.capacity)

    def leave(self) -> None:
        """Record that a client has stopped waiting."""
        self.waiting -= 1


class WaitingClients:
    """Counts and admits the leader's waiting clients. Task ages use cluster time, and other times are monotonic."""

    def __init__(
        self,
        scheduler: Scheduler,
        commands: PendingCommands,
        clients_waiting_min: int,
        refused: dict[str, int],
    ) -> None:
        """Count rejections in `refused`, which is keyed by the name of the limit."""
        self._commands = commands
        self._scheduler = scheduler
        self._min = clients_waiting_min
        self._groups: dict[frozenset[str], _ClientGroup] = {}
        self._refused = refused

    def admit(self, queues: frozenset[str], now: float, cluster_time: float) -> Callable[[], None]:
        """Admit a client, and return the function to call when it stops waiting. Raises Overloaded."""
        group = self._groups.get(queues)
        if group is None:
            if len(self._groups) >= IDLE_MAX:
                self._groups = {names: group for names, group in self._groups.items() if group.waiting}
            group = self._groups[queues] = _ClientGroup()
        if not self._can_admit(group, queues, now, cluster_time):
            group.refused_at = now
            self._refused[LIMIT] = self._refused.get(LIMIT, 0) + 1
            raise Overloaded(
                f"{group.waiting} clients are already waiting for the results of queued executions (limit {LIMIT}: "
                f"{self._min}); without wait_s, this request would be accepted and queued",
                limit=LIMIT,
                retry_after_s=1.0,
            )
        group.waiting += 1
        return group.leave

    def _can_admit(
        self, group: _ClientGroup, queues: Collection[str], now: float, cluster_time: float
    ) -> bool:
        is_calm = now - group.refused_at > CALM_S
        if is_calm and group.waiting < self._min:
            return True
        if now - group.capacity_at > CAPACITY_TTL_S:
            group.capacity, group.capacity_at = self._scheduler.inspector.capacity_for(queues), now
        if group.waiting < group.capacity:
            return True
        oldest = self._scheduler.inspector.oldest()
        since = min([oldest[queue] for queue in queues if queue in oldest], default=cluster_time)
        if is_calm:
            return not group.is_standing_queue(cluster_time - since, now)
        coming = self._scheduler.running + self._commands.commands_pending
        return since == cluster_time and coming < group.capacity
