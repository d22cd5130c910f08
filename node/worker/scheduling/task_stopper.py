"""Stops cancelled and overdue tasks, first cooperatively and then by killing their runner.

A runner whose CPU task is slow gets no more CPU tasks, and returns those that are queued.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from node import clocks
from node.framing import encode_frame
from node.worker.messages import LostCode, SegmentResult, TaskKey, TaskOutcome, ToReturn, ToStop
from node.worker.scheduling.dispatch import Dispatch
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import exit_text
from node.worker.supervision.runner_slot import KillReason, LostRunner, RunnerSlot
from node.worker.supervision.watchdog import RunnerHealth, blocks_loop, check_runner
from node.worker.task_errors import was_cancelled

# Runners with tasks are checked this often, so a limit is noticed at most this late.
WATCH_INTERVAL_S: Final = 0.02
ASSIGNMENTS_MAX: Final = 3  # An unstarted task is reported as lost after this many of its runners have died.


class TaskStopper:
    """Enforces the stop requests and time limits of one pool."""

    def __init__(self, settings: WorkerSettings, runners: Callable[[], Sequence[RunnerSlot]]) -> None:
        self._settings = settings
        self._runners = runners
        self.abandoned_writes: Final[dict[TaskKey, tuple[LostCode, str, bool]]] = {}
        """Writes being stopped because the leader may have given them up: (code, reason, may have started)."""
        self.timer: asyncio.TimerHandle | None = None

    def watch(self) -> None:
        """Start the periodic check if it is not running. Call after assigning tasks."""
        if self.timer is None:
            self.timer = asyncio.get_running_loop().call_later(WATCH_INTERVAL_S, self._watch)

    def close(self) -> None:
        """Stop the periodic check."""
        if self.timer is not None:
            self.timer.cancel()

    def request_stop(self, dispatch: Dispatch) -> None:
        """Send `dispatch.stop` to the task's runner, and enforce it after the grace period."""
        assert dispatch.runner is not None
        assert dispatch.runner.process is not None
        assert dispatch.stop is not None
        dispatch.runner.process.send(encode_frame(dispatch.stop))
        loop, settings = asyncio.get_running_loop(), self._settings
        deadline = loop.time() + settings.loop_stall_s_max
        loop.call_later(settings.stop_grace_s, self._enforce_stop, dispatch, dispatch.ticket, deadline)

    def _enforce_stop(self, dispatch: Dispatch, ticket: int, deadline: float) -> None:
        """Kill the runner of a task that has not stopped within the grace period.

        An I/O task whose runner is merely slow gets time until `deadline`, because a kill would needlessly put the
        other steps in doubt. The runner itself reports steps that suppress their cancellation. An abandoned write gets
        no extra time.
        """
        runner = dispatch.runner
        if runner is None or dispatch.ticket != ticket or dispatch.stop is None or dispatch.gently:
            return
        grace_s = self._settings.stop_grace_s
        if (
            dispatch.is_io
            and dispatch.key not in self.abandoned_writes
            and runner.process is not None
            and not blocks_loop(ticket, runner.process.page.words, time.monotonic_ns(), grace_s)
            and asyncio.get_running_loop().time() < deadline
        ):
            asyncio.get_running_loop().call_later(grace_s, self._enforce_stop, dispatch, ticket, deadline)
            return
        error = dispatch.stop_error(dispatch.stop)
        reason = f"one of its tasks did not stop when requested ({dispatch.stop.code})"
        runner.kill(KillReason("runner_replaced", reason, ticket, error))

    def _watch(self) -> None:
        """Check all runners. Repeats every `WATCH_INTERVAL_S` while any of them has tasks."""
        self.timer = None
        runners = self._runners()
        if not any(runner.tasks for runner in runners):
            return
        self.watch()
        now_ns = time.monotonic_ns()
        for runner in runners:
            if not runner.tasks or runner.process is None or runner.kill_reason is not None:
                continue  # Surplus runners are not skipped: their limits still apply.
            verdict = check_runner(runner, runner.process.page.words, now_ns, self._settings)
            if isinstance(verdict, KillReason):
                runner.kill(verdict)
            elif verdict is RunnerHealth.SLOW and not runner.is_slow:
                runner.is_slow = True
                if runner.cpu > 1:
                    runner.process.send(encode_frame(ToReturn()))

    def on_stuck(self, runner: RunnerSlot, ticket: int) -> None:
        """Kill a runner that reports a step that suppresses its cancellation, unless the stop is gentle."""
        dispatch = runner.tasks.get(ticket)
        if dispatch is None or dispatch.gently:
            return
        stop = dispatch.stop or ToStop(ticket, "timeout", dispatch.overrun_message())
        reason = "one of its steps cannot be cancelled"
        error = dispatch.stop_error(stop)
        runner.kill(KillReason("runner_replaced", reason, ticket, error))

    def lost_write(self, dispatch: Dispatch, outcome: TaskOutcome) -> TaskOutcome:
        """Turn the cancellation of an abandoned write into a loss, which is in doubt if the write started.

        A write that finished before it was stopped keeps its outcome.
        """
        abandoned = self.abandoned_writes.pop(dispatch.key, None)
        if abandoned is None or outcome.result is None:
            return outcome
        error = msgspec.msgpack.decode(outcome.result, type=SegmentResult).error
        if error is None or not was_cancelled(error):
            return outcome
        code, reason, started = abandoned
        return dispatch.lost(code, reason, started=started)


def outcome_after_runner_loss(lost: LostRunner, ticket: int, *, started: bool) -> TaskOutcome | None:
    """Return the outcome of a lost runner's task, or None if the task should be reassigned."""
    dispatch, kill_reason = lost.tasks[ticket], lost.kill_reason
    if kill_reason is not None and kill_reason.ticket == ticket and kill_reason.error is not None:
        return dispatch.failed(kill_reason.error, ran_s=clocks.awake() - dispatch.assigned_at)
    if not started and dispatch.times_assigned < ASSIGNMENTS_MAX:
        return None
    return dispatch.lost(
        *_cause(lost), started=started, at_fault=kill_reason is None and ticket == lost.running
    )


def _cause(lost: LostRunner) -> tuple[LostCode, str]:
    """Return the code and the message that explain why a runner was lost."""
    if lost.kill_reason is not None:
        return lost.kill_reason.code, f"the runner was killed: {lost.kill_reason.reason}"
    if lost.status == -signal.SIGKILL:
        how = exit_text(lost.status)
        return "out_of_memory", f"the runner was killed by {how}, most likely because it ran out of memory"
    return "runner_died", f"the runner exited unexpectedly: {exit_text(lost.status)}"
