"""Ends tasks that are with runners, because they are asked to or take too long: kindly first, then with their runner.

A runner whose CPU task takes long gets no more of them, and those behind it come back.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from node import clocks
from node.worker.frames import encode_frame
from node.worker.messages import LostCode, SegmentResult, TaskKey, TaskOutcome, ToReturn, ToStop
from node.worker.scheduling.dispatch import Dispatch
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import exit_text
from node.worker.supervision.supervisor import KillReason, LostRunner, RunnerSlot
from node.worker.supervision.watchdog import RunnerHealth, blocks_loop, check_runner
from node.worker.task_errors import was_cancelled

WATCH_INTERVAL_S: Final = 0.02  # while tasks are out; a limit is noticed so much late at most
ASSIGNMENTS_MAX: Final = 3  # a task that never started but whose runners keep dying is given up after so many


class TaskStopper:
    """Of one pool."""

    def __init__(self, settings: WorkerSettings, runners: Callable[[], Sequence[RunnerSlot]]) -> None:
        self._settings = settings
        self._runners = runners
        self.abandoned_writes: Final[dict[TaskKey, tuple[LostCode, str, bool]]] = {}
        """Writes that are being stopped, as nobody may be waiting for them: (code, reason, had it a runner)."""
        self.timer: asyncio.TimerHandle | None = None

    def watch(self) -> None:
        """Runners have tasks."""
        if self.timer is None:
            self.timer = asyncio.get_running_loop().call_later(WATCH_INTERVAL_S, self._watch)

    def close(self) -> None:
        """Watch no more."""
        if self.timer is not None:
            self.timer.cancel()

    def request_stop(self, dispatch: Dispatch) -> None:
        """Tell its runner of `dispatch.stop`, and see to it."""
        assert dispatch.runner is not None
        assert dispatch.runner.process is not None
        assert dispatch.stop is not None
        dispatch.runner.process.send(encode_frame(dispatch.stop))
        loop, settings = asyncio.get_running_loop(), self._settings
        deadline = loop.time() + settings.loop_stall_s_max
        loop.call_later(settings.stop_grace_s, self._enforce_stop, dispatch, dispatch.ticket, deadline)

    def _enforce_stop(self, dispatch: Dispatch, ticket: int, deadline: float) -> None:
        """The grace period is over: a task that is still there takes its runner with it.

        Not an I/O step whose runner is only slow: the steps beside it would be in doubt for nothing. The runner itself
        says when a step does not let itself be cancelled. A write that is lost has no such time.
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
        reason = f"a task in it did not end when it was asked to ({dispatch.stop.code})"
        runner.kill(KillReason("runner_replaced", reason, ticket, error))

    def _watch(self) -> None:
        """Look at what the runners are doing, every WATCH_INTERVAL_S while tasks are with them."""
        self.timer = None
        runners = self._runners()
        if not any(runner.tasks for runner in runners):
            return
        self.watch()
        now_ns = time.monotonic_ns()
        for runner in runners:
            if not runner.tasks or runner.process is None or runner.kill_reason is not None:
                continue  # one that is leaving keeps its limits
            verdict = check_runner(runner, runner.process.page.words, now_ns, self._settings)
            if isinstance(verdict, KillReason):
                runner.kill(verdict)
            elif verdict is RunnerHealth.SLOW and not runner.is_slow:
                runner.is_slow = True
                if runner.cpu > 1:
                    runner.process.send(encode_frame(ToReturn()))

    def on_stuck(self, runner: RunnerSlot, ticket: int) -> None:
        """The runner says that this step swallows its cancellation."""
        dispatch = runner.tasks.get(ticket)
        if dispatch is None or dispatch.gently:
            return
        stop = dispatch.stop or ToStop(ticket, "timeout", dispatch.overrun_message())
        reason = "a step in it does not let itself be cancelled"
        error = dispatch.stop_error(stop)
        runner.kill(KillReason("runner_replaced", reason, ticket, error))

    def lost_write(self, dispatch: Dispatch, outcome: TaskOutcome) -> TaskOutcome:
        """A write that was stopped for want of a leader is in doubt, unless it never started or ended by itself."""
        abandoned = self.abandoned_writes.pop(dispatch.key, None)
        if abandoned is None or outcome.result is None:
            return outcome
        error = msgspec.msgpack.decode(outcome.result, type=SegmentResult).error
        if error is None or not was_cancelled(error):
            return outcome
        code, reason, started = abandoned
        return dispatch.lost(code, reason, started=started)


def outcome_after_runner_loss(lost: LostRunner, ticket: int, *, started: bool) -> TaskOutcome | None:
    """Of a task of a runner that is gone; None: it is handed out again."""
    dispatch, kill_reason = lost.tasks[ticket], lost.kill_reason
    if kill_reason is not None and kill_reason.ticket == ticket and kill_reason.error is not None:
        return dispatch.failed(kill_reason.error, ran_s=clocks.awake() - dispatch.assigned_at)
    if not started and dispatch.times_assigned < ASSIGNMENTS_MAX:
        return None
    return dispatch.lost(
        *_cause(lost), started=started, at_fault=kill_reason is None and ticket == lost.running
    )


def _cause(lost: LostRunner) -> tuple[LostCode, str]:
    """Why a runner is gone: code and text."""
    if lost.kill_reason is not None:
        return lost.kill_reason.code, f"the runner was killed: {lost.kill_reason.reason}"
    if lost.status == -signal.SIGKILL:
        how = exit_text(lost.status)
        return "out_of_memory", f"the runner was ended by {how}, most likely for lack of memory"
    return "runner_died", f"the runner ended by itself: {exit_text(lost.status)}"
