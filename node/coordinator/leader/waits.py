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

from node.coordinator.leader.scheduler import Scheduler
from node.errors import Overloaded

LIMIT: Final = "clients_waiting_min"
CALM_S: Final = 1.0
BURST_S: Final = 0.03
"""As in CoDel: a queue that is gone after so long is a burst."""
TREND_S: Final = 0.1
"""One that stands longer is too much work, unless fewer are under way than so long before."""
STEEP: Final = 1.25
"""If so many times as many are under way, that is known after BURST_S."""
LONG: Final = 2
"""So many times what the workers are given at once is a long line."""
ROOM_FOR_S: Final = 0.01
"""The room at the workers is counted anew after so long: it costs a look at each of them."""
IDLE_MAX: Final = 256
"""Sets of queues that are remembered without clients."""


class Commands(Protocol):
    """What is on its way through the log."""

    @property
    def commands_under_way(self) -> int:
        """Not applied yet."""
        ...


class _Line:
    """Clients whose workflows use the same queues."""

    __slots__ = ("counted", "counted_at", "is_too_much", "refused_at", "room", "room_at", "under_way")

    def __init__(self) -> None:
        self.under_way = 0
        self.refused_at = float("-inf")
        self.room = 0
        self.room_at = float("-inf")
        self.counted = 0  # under way at `counted_at`; 0: nothing has waited for long
        self.counted_at = 0.0
        self.is_too_much = False

    def stands(self, wait_s: float, now: float) -> bool:
        """Whether the queue, in which something has waited for `wait_s`, is there to stay."""
        if wait_s < BURST_S:
            self.counted, self.is_too_much = 0, False
        elif not self.counted:
            self.counted, self.counted_at = self.under_way, now
        elif now - self.counted_at >= (BURST_S if self._is_steep() else TREND_S):
            self.is_too_much = self.under_way >= self.counted
            self.counted, self.counted_at = self.under_way, now
        return self.is_too_much

    def _is_steep(self) -> bool:
        """Long, too: the starts of a pause come in over several turns of the loop, and short ones are soon done."""
        return self.under_way > max(STEEP * self.counted, LONG * self.room)

    def leave(self) -> None:
        """One of them waits no more."""
        self.under_way -= 1


class WaitingClients:
    """Owner of the counts of one leader. Times are monotonic, those of tasks cluster time."""

    def __init__(
        self, scheduler: Scheduler, commands: Commands, clients_waiting_min: int, refused: dict[str, int]
    ) -> None:
        """`refused`: counts by limit."""
        self._commands = commands
        self._scheduler = scheduler
        self._min = clients_waiting_min
        self._lines: dict[frozenset[str], _Line] = {}
        self._refused = refused

    def let_in(self, queues: frozenset[str], now: float, cluster_time: float) -> Callable[[], None]:
        """One more; call the answer when it waits no more. Raises Overloaded."""
        line = self._lines.get(queues)
        if line is None:
            if len(self._lines) >= IDLE_MAX:
                self._lines = {names: line for names, line in self._lines.items() if line.under_way}
            line = self._lines[queues] = _Line()
        if not self._has_room(line, queues, now, cluster_time):
            line.refused_at = now
            self._refused[LIMIT] = self._refused.get(LIMIT, 0) + 1
            raise Overloaded(
                f"{line.under_way} clients wait for results, and what they wait for is queued "
                f"(limit {LIMIT}: {self._min}); without wait_s it would be accepted and queued",
                limit=LIMIT,
                retry_after_s=1.0,
            )
        line.under_way += 1
        return line.leave

    def _has_room(self, line: _Line, queues: Collection[str], now: float, cluster_time: float) -> bool:
        is_calm = now - line.refused_at > CALM_S
        if is_calm and line.under_way < self._min:
            return True
        if now - line.room_at > ROOM_FOR_S:
            line.room, line.room_at = self._scheduler.room_for(queues), now
        if line.under_way < line.room:
            return True
        oldest = self._scheduler.oldest()
        since = min([oldest[queue] for queue in queues if queue in oldest], default=cluster_time)
        if is_calm:
            return not line.stands(cluster_time - since, now)
        coming = self._scheduler.running + self._commands.commands_under_way
        return since == cluster_time and coming < line.room
