"""Finds the tasks of a pool that wait, either inside their step or for their start."""

from __future__ import annotations

import math
from collections.abc import Container, Iterable, Sequence
from typing import Final

from node.worker.messages import TaskKey
from node.worker.scheduling.dispatch import Dispatch
from node.worker.scheduling.runner_group import RunnerGroup
from node.worker.task_protocol import Occupancy

WAITING_S: Final = 0.09
"""The time for which a task must have been in the pool to count as waiting."""
_GROWTH_MAX: Final = 32  # The next tasks may need slots after all, so only this many are requested at once.


def occupancy_of(
    tasks: Iterable[Dispatch], groups: Sequence[RunnerGroup], fetching: Container[Dispatch], now: float
) -> Occupancy | None:
    """Return the occupancy for the leader, or None if no task waits. `now` is from `clocks.awake`.

    The tasks in `fetching` wait for their secrets, and have left the queue in which they last waited.
    """
    full = {
        id(queue)
        for group in groups
        if not group.is_growing
        for queue in (group.backlog.cpu, group.backlog.io)
    }
    awaiting, blocked, queued, preparing = 0, 0.0, list[TaskKey](), list[TaskKey]()
    for dispatch in tasks:
        if now - dispatch.accepted_at < WAITING_S:
            break  # The rest are newer.
        if dispatch.runner is None:
            (queued if id(dispatch.queue) in full and dispatch not in fetching else preparing).append(
                dispatch.key
            )
        elif dispatch.profile is not None and dispatch.frame.size is None:
            if dispatch.is_io:
                awaiting += bool(dispatch.package or dispatch.profile.kind.python_steps)
            else:
                blocked += 1 - dispatch.profile.busy_share
    growth = 0 if queued or preparing else _GROWTH_MAX
    extra, sync = (each + min(each, growth) for each in map(math.ceil, (awaiting + blocked, blocked)))
    return Occupancy(extra, queued, preparing, sync) if extra or queued or preparing else None
