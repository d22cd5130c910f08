"""Queues the tasks that wait for the same group of runners, and chooses a runner for each.

A CPU task goes to the runner with the least queued work. Less than `PACK_US` of queued work counts as none, so that
short tasks share a runner and its system calls. An idle runner gets a task only while the running tasks need fewer CPUs
than the node has slots. A task that only waits needs almost none (`busy_shares.py`), so hundreds of those run at once.

An I/O task goes to the runner with the fewest tasks. The turns of a workflow function stay with the runner in which the
function is suspended.
"""

from __future__ import annotations

import heapq
import math
from collections import deque
from collections.abc import Sequence
from itertools import islice
from typing import Final

from node.worker.scheduling.dispatch import Dispatch
from node.worker.settings import WorkerSettings
from node.worker.supervision.runner_slot import RunnerSlot

PACK_US: Final = 300.0  # Waiting for this much work is cheaper than waking another process.
QUEUE_US: Final = 10_000.0  # This much queued work hides the round trip to the node.
UNSENT_BYTES_MAX: Final = 8 * 1024 * 1024  # A runner with this much unread data gets no more tasks.
_SEARCHED_MAX: Final = 1024  # tasks that `promote_starved` looks at
_HOMES_MAX: Final = 10_000  # A forgotten home costs one replay.

Batches = dict[int, list[Dispatch]]


class TaskBacklog:
    """A queue of tasks that wait for the same group of runners."""

    __slots__ = ("_homes", "_promoted", "cpu", "io")

    def __init__(self) -> None:
        self.cpu: deque[Dispatch] = deque()
        self.io: deque[Dispatch] = deque()
        self._homes: dict[str, RunnerSlot] = {}  # by execution, unless it is the oldest I/O runner
        self._promoted: Dispatch | None = None

    def __len__(self) -> int:
        return len(self.cpu) + len(self.io)

    def add(self, dispatch: Dispatch, *, in_front: bool = False) -> None:
        """Queue a task. Its plan must be known."""
        waiting = self.io if dispatch.is_io else self.cpu
        dispatch.queue = waiting
        if in_front:
            waiting.appendleft(dispatch)
        else:
            waiting.append(dispatch)

    def take_all(self) -> list[Dispatch]:
        """Remove and return all tasks."""
        taken = [*self.cpu, *self.io]
        self.cpu.clear()
        self.io.clear()
        return taken

    def admissible(self, runners: Sequence[RunnerSlot], slots: int, most: int) -> int:
        """Return how many of the first CPU tasks may start now in runners of their own, up to `most`."""
        used = sum([_busy_share(next(iter(each.tasks.values()))) for each in runners if each.cpu])
        count = 0
        for dispatch in islice(self.cpu, max(most, 0)):
            if used >= slots - 1e-6 and dispatch is not self._promoted:
                break
            used += _busy_share(dispatch)
            count += 1
        return count

    def promote_starved(self, runners: Sequence[RunnerSlot], slots: int) -> None:
        """Let one task of another step start beyond the slots, if slow tasks occupy all of them."""
        running = [next(iter(each.tasks.values())) for each in runners if each.cpu and each.is_slow]
        self._promoted = None
        if slots <= sum(map(_busy_share, running)) < 2 * slots + 2:
            profiles = {each.profile for each in running}
            for dispatch in islice(self.cpu, _SEARCHED_MAX):
                if dispatch.profile not in profiles:
                    self._promoted = dispatch
                    break
        if self._promoted is not None:
            self.cpu.remove(self._promoted)
            self.cpu.appendleft(self._promoted)

    def spread(self, runners: Sequence[RunnerSlot], settings: WorkerSettings, slots: int) -> Batches:
        """Remove the tasks that the runners have capacity for, and return them by index in `runners`."""
        usable = [
            (index, runner)
            for index, runner in enumerate(runners)
            if not runner.is_slow and runner.can_be_used and runner.process.unsent_bytes < UNSENT_BYTES_MAX  # type: ignore[union-attr]
        ]
        batches: Batches = {}
        if self.cpu:
            most = settings.cpu_tasks_max
            loads = [(0.0, index, most) for index, runner in usable if not runner.tasks and not runner.is_io]
            del loads[self.admissible(runners, slots, len(loads)) :]
            loads += [
                (runner.cpu_cost_us, index, most - runner.cpu) for index, runner in usable if runner.cpu
            ]
            _spread_cpu(self.cpu, loads, batches)
        if self.io:
            free = {index: settings.io_tasks_max - runner.io for index, runner in usable if runner.is_io}
            if free:
                self._spread_io(runners, free, batches)
        return batches

    def _spread_io(self, runners: Sequence[RunnerSlot], free: dict[int, int], batches: Batches) -> None:
        waiting, homes, first = self.io, self._homes, next(iter(free))
        oldest = next(each for each in runners if each.is_io)
        if len(free) == 1 and runners[first] is oldest and not homes:
            if count := min(free[first], len(waiting)):
                batches[first] = [waiting.popleft() for _ in range(count)]
            return
        indexes = {runners[index]: index for index in free}
        while waiting and free[index := max(free, key=free.__getitem__)] > 0:
            dispatch = waiting.popleft()
            assert dispatch.profile is not None
            if dispatch.profile.kind.is_turn:  # A turn is short, so it may exceed the runner's limit.
                index = indexes.get(homes.pop(dispatch.key[0], oldest), first)
                if runners[index] is not oldest:
                    homes[dispatch.key[0]] = runners[index]
            free[index] -= 1
            batches.setdefault(index, []).append(dispatch)
        if len(homes) > _HOMES_MAX:
            self._homes = dict(islice(homes.items(), _HOMES_MAX // 2, None))


def _busy_share(dispatch: Dispatch) -> float:
    assert dispatch.profile is not None
    return dispatch.profile.busy_share


def _spread_cpu(backlog: deque[Dispatch], loads: list[tuple[float, int, int]], batches: Batches) -> None:
    """Move tasks from the backlog into the batches of the least loaded runners.

    `loads` holds (queued µs, index, free capacity). Loads up to `PACK_US` count as equal, and the lowest index wins.
    """
    heap = [
        (load if load > PACK_US else PACK_US, index, capacity, load)
        for load, index, capacity in loads
        if capacity > 0 and load < QUEUE_US
    ]
    heapq.heapify(heap)
    while backlog and heap:
        _, index, capacity, load = heapq.heappop(heap)
        batch = batches.setdefault(index, [])
        following = min(heap[0][:2] if heap else (math.inf, 0), (QUEUE_US, 0))
        while backlog and capacity and (load if load > PACK_US else PACK_US, index) < following:
            dispatch = backlog.popleft()
            batch.append(dispatch)
            capacity -= 1
            assert dispatch.profile is not None
            load += dispatch.profile.cost_us
        if capacity and backlog and load < QUEUE_US:
            heapq.heappush(heap, (max(load, PACK_US), index, capacity, load))
