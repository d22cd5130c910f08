"""Starts the runner processes of a pool, and immediately replaces those that die.

A runner that dies during startup is retried with exponential backoff. While the node itself is starting, such a failure
is fatal, because a module that does not load now will not load later. The supervisor does not interpret tasks.

The first `count` entries of `runners` are the slots, and `resize` changes that number. A runner beyond them is
*leaving*: it gets no new tasks, and exits when it has none left.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Sequence
from typing import Protocol

from node.errors import ThaiyyalError
from node.worker.messages import FromFailed, FromReady, FromRunner, RunnerSettings
from node.worker.settings import WorkerSettings, language_settings_to_plain
from node.worker.supervision.child_process import exit_text
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import LostRunner, RunnerSlot
from thaiyyal._backoff import backoff_s

log = logging.getLogger("thaiyyal.worker")


class WorkerStartFailed(ThaiyyalError):
    """The runners cannot start; the text says why."""

    code = "worker_start_failed"
    definite = True


class SupervisorEvents(Protocol):
    """The callbacks through which a supervisor notifies its owner."""

    def on_ready(self, runner: RunnerSlot) -> None: ...

    def on_message(self, runner: RunnerSlot, message: FromRunner) -> None: ...

    def on_garbage(self, runner: RunnerSlot, reason: str) -> None: ...

    def on_output(self, runner: RunnerSlot, stream: str, text: str) -> None: ...

    def on_lost(self, lost: LostRunner) -> None:
        """Handle the loss of a ready runner. Its slot is refilled unless the supervisor is closing."""


class RunnerSupervisor:
    """Keeps a runner process in each slot of a pool. Runs on the event loop that called `start`."""

    def __init__(self, slots: int, settings: WorkerSettings, events: SupervisorEvents) -> None:
        self.count = slots
        self.runners = [RunnerSlot(slot) for slot in range(slots)]
        self.start_error: str | None = None  # why the last runner could not start
        self.runners_started = 0
        self.runners_lost = 0
        self.is_closing = False
        self._settings = settings
        self._events = events
        self._by_process: dict[RunnerProcess, RunnerSlot] = {}
        self._started: asyncio.Future[None] | None = None
        self._all_dead = asyncio.Event()

    async def start(self) -> None:
        """Returns when all runners are ready. Raises WorkerStartFailed, with nothing left running."""
        self._loop = asyncio.get_running_loop()
        self._started = self._loop.create_future()
        self._import_path = [path or os.getcwd() for path in sys.path]
        self._environment = self._settings.scrubbed_environment(os.environ, self._import_path)
        try:
            for runner in self.runners:
                self._spawn(runner)
            if not self.runners:
                self._started.set_result(None)
            await self._started
        except OSError as error:
            await self.close()
            raise WorkerStartFailed(f"no runner process can be started: {error}") from error
        except (WorkerStartFailed, asyncio.CancelledError):
            await self.close()
            raise

    async def close(self) -> None:
        """Kill all runners and wait until they are gone. Idempotent."""
        self.is_closing = True
        for runner in self.runners:
            self._cancel_start(runner)
            if runner.process is not None:
                runner.process.kill()
        while self._by_process:
            self._all_dead.clear()
            await self._all_dead.wait()

    def resize(self, count: int) -> None:
        """Set the number of slots. New runners are used once ready, and surplus ones exit on `retire`."""
        self.count = count
        self.runners += [RunnerSlot(slot) for slot in range(len(self.runners), count)]
        for runner in self.runners:
            runner.is_leaving = runner.slot >= count
            if runner.process is None:
                if runner.is_leaving:
                    self._cancel_start(runner)
                elif runner.start_timer is None:
                    self._spawn_or_wait(runner)
        self._drop_surplus_slots()

    def retire(self, runner: RunnerSlot) -> None:
        """Stop a leaving runner that has no tasks left."""
        assert runner.is_leaving, "there are slots enough for the others"
        assert not runner.tasks, "nothing that runs is ended"
        if runner.process is not None and not runner.is_retired:
            runner.is_retired = True
            runner.process.kill()

    def _drop_surplus_slots(self) -> None:
        while len(self.runners) > self.count and self.runners[-1].process is None:
            self.runners.pop()

    def _cancel_start(self, runner: RunnerSlot) -> None:
        if runner.start_timer is not None:
            runner.start_timer.cancel()
            runner.start_timer = None

    # ---- RunnerEvents

    def on_message(self, process: RunnerProcess, message: FromRunner) -> None:
        runner = self._by_process[process]
        match message:
            case FromReady():
                self._on_ready(runner)
            case FromFailed():
                self.start_error = message.message
            case _:
                self._events.on_message(runner, message)

    def on_garbage(self, process: RunnerProcess, reason: str) -> None:
        self._events.on_garbage(self._by_process[process], reason)

    def on_output(self, process: RunnerProcess, stream: str, text: str) -> None:
        self._events.on_output(self._by_process[process], stream, text)

    def on_death(self, process: RunnerProcess, status: int) -> None:
        runner = self._by_process.pop(process)
        was_ready, was_retired = runner.is_ready, runner.is_retired
        lost = runner.record_exit(status)
        self._cancel_start(runner)
        if not self._by_process:
            self._all_dead.set()
        if self.is_closing:
            self._events.on_lost(lost)
        elif was_retired or runner.is_leaving:
            if not was_retired and was_ready:
                self._log_loss(lost)
            self._refill_slot(runner)
            self._events.on_lost(lost)
        elif was_ready:
            self._log_loss(lost)
            self._spawn_or_wait(runner)
            self._events.on_lost(lost)
        else:
            self._start_failed(runner, status)

    def _refill_slot(self, runner: RunnerSlot) -> None:
        """Drop the slot of a leaving runner that has exited, or refill it if the pool has grown again."""
        if runner.is_leaving:
            self._drop_surplus_slots()
        else:
            self._spawn_or_wait(runner)

    # ---- starting

    def _spawn(self, runner: RunnerSlot) -> None:
        """Start a process for the slot. Raises `OSError` if the system cannot create one."""
        settings = self._settings
        runner.start_timer = None
        runner.process = RunnerProcess(runner_settings(settings, self._import_path), self._environment, self)
        self._by_process[runner.process] = runner
        self.runners_started += 1
        runner.start_timer = self._loop.call_later(settings.start_timeout_s, self._on_start_timeout, runner)

    def _spawn_or_wait(self, runner: RunnerSlot) -> None:
        try:
            self._spawn(runner)
        except OSError as error:
            self.start_error = f"no runner process can be started: {error}"
            self._restart_later(runner)

    def _on_ready(self, runner: RunnerSlot) -> None:
        self._cancel_start(runner)
        runner.is_ready = True
        runner.failed_starts = 0
        assert self._started is not None
        if not self._started.done() and all(runner.is_ready for runner in self.runners):
            self._started.set_result(None)
        self._events.on_ready(runner)

    def _on_start_timeout(self, runner: RunnerSlot) -> None:
        if runner.process is not None:
            self.start_error = f"the runner was not ready after {self._settings.start_timeout_s:g} s"
            runner.process.kill()

    def _start_failed(self, runner: RunnerSlot, status: int) -> None:
        reason = self.start_error or f"the runner exited during startup: {exit_text(status)}"
        self.start_error = reason
        assert self._started is not None
        if not self._started.done():
            self._started.set_exception(WorkerStartFailed(reason))
            return
        log.error("a runner failed to start", extra={"event": "worker.runner_start_failed", "reason": reason})
        self._restart_later(runner)

    def _restart_later(self, runner: RunnerSlot) -> None:
        settings = self._settings
        delay_s = backoff_s(runner.failed_starts, settings.restart_delay_s, settings.restart_delay_s_max)
        runner.failed_starts += 1
        runner.start_timer = self._loop.call_later(delay_s, self._spawn_or_wait, runner)

    def _log_loss(self, lost: LostRunner) -> None:
        self.runners_lost += 1
        log_loss(lost)


def runner_settings(settings: WorkerSettings, import_path: Sequence[str]) -> RunnerSettings:
    """Build the settings that are sent as a runner's first message."""
    return RunnerSettings(
        parent_pid=os.getpid(),
        load=settings.load,
        import_path=tuple(import_path),
        language=language_settings_to_plain(settings.language),
        address_space_bytes_max=settings.address_space_bytes_max,
        open_files_max=settings.open_files_max,
        result_bytes_max=settings.result_bytes_max,
        loop_bytes_max=settings.loop_bytes_max,
        frame_bytes_max=settings.frame_bytes_max,
        stop_grace_s=settings.stop_grace_s,
        log_line_bytes_max=settings.log_line_bytes_max,
        log_bytes_per_attempt_max=settings.log_bytes_per_attempt_max,
        http_clients=dict(settings.http_clients),
        proxies=settings.proxies,
        payload_dir=settings.payload_dir,
        task_transform=settings.task_transform,
        user=settings.user,
    )


def log_loss(lost: LostRunner) -> None:
    """Log the unexpected exit of a runner that was ready."""
    log.warning(
        "runner lost",
        extra={
            "event": "worker.runner_lost",
            "runner_pid": lost.pid,
            "how": exit_text(lost.status),
            "reason": lost.kill_reason.reason if lost.kill_reason is not None else "",
            "tasks": len(lost.tasks),
        },
    )
