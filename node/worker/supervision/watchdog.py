"""Decides from a runner's shared page whether it is slow, or has a task that is overdue.

This module has no side effects and does not read a clock.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from node.worker.scheduling.dispatch import Dispatch
from node.worker.settings import WorkerSettings
from node.worker.shared_page import (
    CPU_STARTED_NS,
    CPU_TICKET,
    LOOP_DEADLINE_NS,
    LOOP_POLLED_NS,
    LOOP_TICKET,
    LOOP_TURN_NS,
)
from node.worker.supervision.runner_slot import RunnerSlot

BLOCKED_S: Final = 0.5
"""The time after which an event loop gets no more tasks, whether one step blocks it or several in turn."""
_NS: Final = 1_000_000_000


class RunnerHealth(Enum):
    """The result of checking a runner."""

    FINE = "fine"
    SLOW = "slow"  # Its unstarted tasks should move to other runners.


def check_runner(
    runner: RunnerSlot, words: memoryview, now_ns: int, settings: WorkerSettings
) -> tuple[RunnerHealth, Dispatch | None]:
    """Return the health of a runner, and its running task if that is overdue. `now_ns` is CLOCK_MONOTONIC.

    An I/O task is reported only if it blocks the event loop. Otherwise its runner enforces the limit.
    """
    ticket_at, since_at = (LOOP_TICKET, LOOP_TURN_NS) if runner.is_io else (CPU_TICKET, CPU_STARTED_NS)
    ticket, since_ns, deadline_ns = words[ticket_at], words[since_at], words[LOOP_DEADLINE_NS]
    is_slow = 0 < words[LOOP_POLLED_NS] < now_ns - BLOCKED_S * _NS
    if not ticket or words[ticket_at] != ticket:  # between two tasks
        return RunnerHealth.SLOW if is_slow else RunnerHealth.FINE, None
    took_s, dispatch = (now_ns - since_ns) / _NS, runner.tasks.get(ticket)
    is_slow |= took_s > (BLOCKED_S if runner.is_io else settings.steal_after_s)
    if dispatch is None:
        is_overdue = False
    elif runner.is_io:
        late_s = (now_ns - deadline_ns) / _NS - (dispatch.allowed_s - dispatch.wall_s)
        is_overdue = late_s > 0 and took_s > settings.stop_grace_s
    else:
        is_overdue = took_s > dispatch.allowed_s
    return RunnerHealth.SLOW if is_slow else RunnerHealth.FINE, dispatch if is_overdue else None


def blocked_s(words: memoryview, now_ns: int) -> float:
    """Return how long the task or callback on the runner's event loop has been running without a pause."""
    ticket, since_ns, polled_ns = words[LOOP_TICKET], words[LOOP_TURN_NS], words[LOOP_POLLED_NS]
    return (now_ns - max(since_ns, polled_ns)) / _NS if ticket or polled_ns else 0.0
