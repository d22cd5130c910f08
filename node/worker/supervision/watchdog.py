"""Decides from a runner's shared page whether it is slow or must be killed.

This module has no side effects and does not read a clock.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from node.worker.settings import WorkerSettings
from node.worker.shared_page import CPU_STARTED_NS, CPU_TICKET, LOOP_TICKET, LOOP_TURN_NS
from node.worker.supervision.runner_slot import KillReason, RunnerSlot

_NS: Final = 1_000_000_000


class RunnerHealth(Enum):
    """The result of checking a runner that does not have to be killed."""

    FINE = "fine"
    SLOW = "slow"  # Its CPU task is slow, so its queued tasks should move to other runners.


def check_runner(
    runner: RunnerSlot, words: memoryview, now_ns: int, settings: WorkerSettings
) -> RunnerHealth | KillReason:
    """Check a runner that has tasks. `words` is its shared page, and `now_ns` is CLOCK_MONOTONIC."""
    kill_reason = _check_event_loop(runner, words, now_ns, settings)
    return kill_reason if kill_reason is not None else _check_cpu_task(runner, words, now_ns, settings)


def blocks_loop(ticket: int, words: memoryview, now_ns: int, grace_s: float) -> bool:
    """Return whether this I/O task has blocked the runner's event loop for longer than `grace_s`."""
    since_ns = words[LOOP_TURN_NS]
    return words[LOOP_TICKET] == ticket and (now_ns - since_ns) / _NS > grace_s


def _check_cpu_task(
    runner: RunnerSlot, words: memoryview, now_ns: int, settings: WorkerSettings
) -> RunnerHealth | KillReason:
    ticket, started_ns = words[CPU_TICKET], words[CPU_STARTED_NS]
    dispatch = runner.tasks.get(ticket)
    if dispatch is None or words[CPU_TICKET] != ticket:  # between two tasks
        return RunnerHealth.FINE
    took_s = (now_ns - started_ns) / _NS
    if took_s > dispatch.allowed_s:
        error = dispatch.error("timeout", dispatch.overrun_message())
        return KillReason("runner_replaced", "a task in it took longer than its limit", ticket, error)
    return RunnerHealth.SLOW if took_s > settings.steal_after_s else RunnerHealth.FINE


def _check_event_loop(
    runner: RunnerSlot, words: memoryview, now_ns: int, settings: WorkerSettings
) -> KillReason | None:
    ticket, since_ns = words[LOOP_TICKET], words[LOOP_TURN_NS]
    dispatch = runner.tasks.get(ticket)
    if dispatch is None or words[LOOP_TICKET] != ticket:
        return None
    stalled_s = (now_ns - since_ns) / _NS
    overran_s = now_ns / _NS - dispatch.assigned_at - dispatch.allowed_s
    if stalled_s > settings.loop_stall_s_max:
        message = (
            f"the step did not yield to the event loop for {settings.loop_stall_s_max:g} s; "
            "make it a plain function, or await inside it"
        )
    elif overran_s > settings.stop_grace_s and stalled_s > settings.stop_grace_s:
        message = dispatch.overrun_message()
    else:
        return None
    error = dispatch.error("timeout", message)
    return KillReason("runner_hung", "a step in it blocked the event loop", ticket, error)
