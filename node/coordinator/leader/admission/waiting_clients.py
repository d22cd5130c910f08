"""Whether a client that waits for the result of its start is let in while others wait already.

Work that nobody waits for may queue, 100,000 executions long. A client that waits is served badly by that: at three
times what the workers take, each second of overload would add two to everybody's wait. So it is let in

- when its queues' workers are given more tasks at once than such clients are under way: its task goes right to one;
- when nothing of these queues waits here, and a worker has room beside what is on its way through the log: then those
  under way wait for something else, a timer or a signal;
- in a burst: when nobody was refused for CALM_S and either fewer than `clients_waiting_min` are under way, or nothing
  has waited for longer than BURST_S, or those under way get fewer: then a pause of the machine is being made up for.

What workers are given at once (ahead.py) is what they run within some 50 ms, or one task more than they have runners.
So the wait of who is let in is bounded by the tasks' own time, and nothing has to be set for it.

Starts in a batch are bulk: they queue, also when their client waits. Pure but for what it reads of scheduler and log.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, Protocol

from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.errors import Overloaded

LIMIT: Final = "clients_waiting_min"
CALM_S: Final = 1.0
BURST_S: Final = 0.03
"""As in CoDel: a queue that is gone after so long is a burst."""
TREND_S: Final = 0.1
"""One that stands longer is too much work, unless fewer are under way than so long before."""
STEEP_GROWTH_FACTOR: Final = 1.25
"""If so many times as many are under way, that is known after BURST_S."""
LONG_QUEUE_FACTOR: Final = 2
"""So many times what the workers are given at once is a long line."""
CAPACITY_TTL_S: Final = 0.01
"""The room at the workers is counted anew after so long: it costs a look at each of them."""
IDLE_MAX: Final = 256
"""Sets of queues that are remembered without clients."""


class PendingCommands(Protocol):
    """What is on its way through the log."""

    @property
    def commands_pending(self) -> int:
        """Not applied yet."""
        ...


class _ClientGroup:
    """Clients whose workflows use the same queues."""

    __slots__ = ("capacity", "capacity_at", "counted", "counted_at", "is_too_much", "refused_at", "waiting")

    def __init__(self) -> None:
        self.waiting = 0
        self.refused_at = float("-inf")
        self.capacity = 0
        self.capacity_at = float("-inf")
        self.counted = 0  # under way at `counted_at`; 0: nothing has waited for long
        self.counted_at = 0.0
        self.is_too_much = False

    def is_standing_queue(self, wait_s: float, now: float) -> bool:
        """Whether the queue, in which something has waited for `wait_s`, is there to stay."""
        if wait_s < BURST_S:
            self.counted, self.is_too_much = 0, False
        elif not self.counted:
            self.counted, self.counted_at = self.waiting, now
        elif now - self.counted_at >= (BURST_S if self._is_steep() else TREND_S):
            self.is_too_much = self.waiting >= self.counted
            self.counted, self.counted_at = self.waiting, now
        return self.is_too_much

    def _is_steep(self) -> bool:
        """Long, too: the starts of a pause come in over several turns of the loop, and short ones are soon done."""
        return self.waiting > max(STEEP_GROWTH_FACTOR * self.counted, LONG_QUEUE_FACTOR * self.capacity)

    def leave(self) -> None:
        """One of them waits no more."""
        self.waiting -= 1


class WaitingClients:
    """Owner of the counts of one leader. Times are monotonic, those of tasks cluster time."""

    def __init__(
        self,
        scheduler: Scheduler,
        commands: PendingCommands,
        clients_waiting_min: int,
        refused: dict[str, int],
    ) -> None:
        """`refused`: counts by limit."""
        self._commands = commands
        self._scheduler = scheduler
        self._min = clients_waiting_min
        self._groups: dict[frozenset[str], _ClientGroup] = {}
        self._refused = refused

    def admit(self, queues: frozenset[str], now: float, cluster_time: float) -> Callable[[], None]:
        """One more; call the answer when it waits no more. Raises Overloaded."""
        group = self._groups.get(queues)
        if group is None:
            if len(self._groups) >= IDLE_MAX:
                self._groups = {names: group for names, group in self._groups.items() if group.waiting}
            group = self._groups[queues] = _ClientGroup()
        if not self._can_admit(group, queues, now, cluster_time):
            group.refused_at = now
            self._refused[LIMIT] = self._refused.get(LIMIT, 0) + 1
            raise Overloaded(
                f"{group.waiting} clients wait for results, and what they wait for is queued "
                f"(limit {LIMIT}: {self._min}); without wait_s it would be accepted and queued",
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
            group.capacity, group.capacity_at = self._scheduler.capacity_for(queues), now
        if group.waiting < group.capacity:
            return True
        oldest = self._scheduler.oldest()
        since = min([oldest[queue] for queue in queues if queue in oldest], default=cluster_time)
        if is_calm:
            return not group.is_standing_queue(cluster_time - since, now)
        coming = self._scheduler.running + self._commands.commands_pending
        return since == cluster_time and coming < group.capacity
