"""The node's handle on a runner that is not restarted: that of a task with `resources`, a sandbox or a package host."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

from node.worker.messages import FromFailed, FromPlan, FromReady, FromRunner, PackageSetup, RunnerSettings
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import LaunchSpec, exit_text
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import LostRunner, RunnerSlot
from node.worker.supervision.supervisor import RunnerOwner, runner_settings


class DedicatedRunner:
    """A runner with a single owner. It forwards to `events` once it is ready, except for its claims about plans."""

    def __init__(
        self,
        launch: LaunchSpec,
        package: PackageSetup | None,
        *,
        settings: WorkerSettings,
        events: RunnerOwner,
        on_gone: Callable[[Any, LostRunner, str], None],
        sandboxed: tuple[RunnerSettings, Mapping[str, str]] | None = None,
    ) -> None:
        """Start the runner. Raises `OSError`.

        `on_gone` receives this object, and the reason if it never became ready. `sandboxed` has the settings and the
        environment of a runner in a sandbox.
        """
        self.runner: Final = RunnerSlot(is_sandboxed=sandboxed is not None)
        self.is_lost = False  # It was ready, and exited unexpectedly.
        self._settings = settings
        self._events = events
        self._on_gone = on_gone
        self._start_error = self._last_output = ""
        path = [each or os.getcwd() for each in sys.path]
        start = sandboxed or (
            runner_settings(settings, path, package),
            settings.scrubbed_environment(os.environ, path),
        )
        self._process = self.runner.process = RunnerProcess.start(*start, self, launch)
        self._limit_start()

    def end(self) -> None:
        """Kill the runner and all processes that its step started."""
        self.runner.is_retired = True
        self._process.retire(is_idle=not self.runner.tasks)

    def _limit_start(self) -> None:
        timeout_s = self._settings.start_timeout_s
        reason = f"it did not load within {timeout_s:g} s"
        self._start_timer = asyncio.get_running_loop().call_later(timeout_s, self._fail_start, reason)

    def _fail_start(self, reason: str) -> None:
        self._start_error = self._start_error or reason
        self._process.kill()

    def _on_loaded(self) -> None:
        self._start_timer.cancel()
        self.runner.is_ready = True
        self._events.on_ready(self.runner)

    # ---- RunnerEvents

    def on_message(self, process: RunnerProcess, message: FromRunner) -> None:
        if self.runner.is_ready:
            if not isinstance(message, FromPlan | FromReady | FromFailed):
                self._events.on_message(self.runner, message)
        elif isinstance(message, FromFailed):
            self._fail_start(message.message[:2000])
        elif isinstance(message, FromReady):
            self._on_loaded()

    def on_garbage(self, process: RunnerProcess, reason: str) -> None:
        self._events.on_garbage(self.runner, reason)

    def on_output(self, process: RunnerProcess, stream: str, text: str) -> None:
        if self.runner.is_ready:
            self._events.on_output(self.runner, stream, text)
        elif stream == "stderr":
            self._last_output = text[:500]

    def on_death(self, process: RunnerProcess, status: int) -> None:
        self._start_timer.cancel()
        failure = ""
        if not self.runner.is_ready and not self.runner.is_retired:
            failure = (
                self._start_error
                or f"it exited during startup: {exit_text(status)} {self._last_output}".strip()
            )
        elif not self.runner.is_retired:
            self.is_lost = True
        self._on_gone(self, self.runner.record_exit(status), failure)
