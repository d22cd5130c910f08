"""The node's handle on the runner of one task with `resources`. In a sandbox, `SandboxedRunner` is used."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable
from typing import Final

from node.worker.messages import FromFailed, FromPlan, FromReady, FromRunner, PackageSetup
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import LaunchSpec, exit_text
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import LostRunner, RunnerSlot
from node.worker.supervision.supervisor import SupervisorEvents, runner_settings


class DedicatedRunner:
    """An unsandboxed runner for a single task. It forwards to `events` once it is ready."""

    def __init__(
        self,
        launch: LaunchSpec,
        package: PackageSetup | None,
        *,
        settings: WorkerSettings,
        events: SupervisorEvents,
        on_gone: Callable[[DedicatedRunner, LostRunner, str], None],
    ) -> None:
        """Start the runner. If it never becomes ready, `on_gone` receives the reason. Raises `OSError`."""
        self.runner: Final = RunnerSlot()
        self.is_lost = False  # It was ready, and exited unexpectedly.
        self._events = events
        self._on_gone = on_gone
        self._start_error = ""
        path = [each or os.getcwd() for each in sys.path]
        environment = settings.scrubbed_environment(os.environ, path)
        self._process = RunnerProcess.start(
            runner_settings(settings, path, package), environment, self, launch
        )
        self.runner.process = self._process
        timeout_s = settings.start_timeout_s
        self._start_timer = asyncio.get_running_loop().call_later(
            timeout_s, self._on_start_timeout, timeout_s
        )

    def end(self) -> None:
        """Kill the runner and all processes that its step started."""
        self.runner.is_retired = True
        self._process.retire(is_idle=not self.runner.tasks)

    def _on_start_timeout(self, timeout_s: float) -> None:
        self._start_error = f"it was not ready after {timeout_s:g} s"
        self._process.kill()

    # ---- RunnerEvents

    def on_message(self, process: RunnerProcess, message: FromRunner) -> None:
        if self.runner.is_ready:
            if not isinstance(message, FromPlan | FromReady | FromFailed):
                self._events.on_message(self.runner, message)
        elif isinstance(message, FromFailed):
            self._start_error = message.message[:2000]
        elif isinstance(message, FromReady):
            self._start_timer.cancel()
            self.runner.is_ready = True
            self._events.on_ready(self.runner)

    def on_garbage(self, process: RunnerProcess, reason: str) -> None:
        self._events.on_garbage(self.runner, reason)

    def on_output(self, process: RunnerProcess, stream: str, text: str) -> None:
        if self.runner.is_ready:
            self._events.on_output(self.runner, stream, text)
        elif stream == "stderr":
            self._start_error = text[:500]

    def on_death(self, process: RunnerProcess, status: int) -> None:
        self._start_timer.cancel()
        failure = ""
        if not self.runner.is_ready and not self.runner.is_retired:
            failure = self._start_error or f"it exited during startup: {exit_text(status)}"
        elif not self.runner.is_retired:
            self.is_lost = True
        self._on_gone(self, self.runner.record_exit(status), failure)
