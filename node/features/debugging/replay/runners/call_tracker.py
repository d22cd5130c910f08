"""Which of the user's functions runs, so that what it tries is told with its step, also if it catches the refusal."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import Any, Final, NoReturn, cast

import msgspec

from node.features.debugging.replay.runners import limits
from node.features.debugging.replay.runners.messages import STATUS_BYTES, ReplayRunnerStatus
from node.language.errors import StepFailed
from node.language.steps.base import Step, StepType
from node.worker.python_steps.user_steps import CurrentAttempt, current_attempt

EFFECT: Final = "effect_in_pure_step"

_running: ContextVar[ReplayRunnerStatus] = ContextVar("running")


class EffectDenied(BaseException):
    """No `Exception`: a client that would wait and try again is stopped at once."""


class _LoggingAttempt:
    """An attempt whose log, with the traceback of a function that fails, goes where its prints go."""

    def __init__(self, attempt: CurrentAttempt) -> None:
        self._attempt = attempt

    def __getattr__(self, name: str) -> Any:
        return getattr(self._attempt, name)

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        print(text, *(f"{name}={value}" for name, value in fields.items()), sep="  ", file=sys.stderr)


class CallTracker:
    """Of this process. The only one that writes its note."""

    def __init__(self, status_descriptor: int) -> None:
        self._descriptor = status_descriptor
        self._idle_status = ReplayRunnerStatus()
        self._latest: ReplayRunnerStatus | None = (
            None  # threads that a function starts do not know whose they are
        )
        self.denied: dict[tuple[str, str, tuple[int, ...]], str] = {}
        """In the present replay: by execution, step and round, the first thing that each has tried."""
        self.denied_outside = ""
        """The last thing that was tried by no step, as by a module that is imported."""
        self.prints_logs = True
        """Else they go to the attempt, as a debugger wants."""

    def start_replay(self, root: str = "", workflow_id: str = "", version: int | None = None) -> None:
        """Another replay."""
        self._idle_status, self._latest, self.denied = (
            ReplayRunnerStatus(root, workflow_id, version),
            None,
            {},
        )
        self._write(self._idle_status)

    def wrap_step_types(self, step_types: Mapping[str, StepType]) -> dict[str, StepType]:
        """The same, but that a function fails once it has tried an effect."""
        return {name: replace(each, run=self._wrap(each)) for name, each in step_types.items()}

    def record_effect(self, effect: str) -> bool:
        """Whether it is a step that has tried it."""
        call = _running.get(self._latest)
        if call is None:
            self.denied_outside = effect
            return False
        if not call.tried:
            call.tried = effect
            self._write(call)
            if len(self.denied) < limits.effects_max:
                self.denied.setdefault((call.execution, call.step, call.path), effect)
        return True

    def deny(self, effect: str) -> NoReturn:
        """A module that is imported gets the error that it would expect, and may do without."""
        if self.record_effect(effect):
            raise EffectDenied(effect)
        raise PermissionError(errno.EPERM, f"in a replay nothing {effect}")

    def _wrap(self, step_type: StepType) -> Any:
        function: Any = step_type.run

        def run(step: Step, *others: Any) -> Any:
            with self._call(step):
                return function(step, *others)

        async def run_async(step: Step, *others: Any) -> Any:
            with self._call(step):
                return await function(step, *others)

        return run_async if step_type.is_async else run

    @contextmanager
    def _call(self, step: Step) -> Iterator[None]:
        attempt, idle = current_attempt.get(), self._idle_status
        task, with_log = attempt.task, cast(CurrentAttempt, _LoggingAttempt(attempt))
        call = self._latest = ReplayRunnerStatus(
            idle.root, idle.workflow_id, idle.version, task.execution_id, step.id, tuple(task.path)
        )
        token, attempt_token = (
            _running.set(call),
            current_attempt.set(with_log if self.prints_logs else attempt),
        )
        self._write(call)
        try:
            yield
        except (Exception, EffectDenied, BaseExceptionGroup):
            if not call.tried:
                raise
        finally:
            _running.reset(token)
            current_attempt.reset(attempt_token)
            self._write(idle)
        if call.tried:
            raise StepFailed(f"it is declared pure, and {call.tried}", code=EFFECT, retryable=False)

    def _write(self, status: ReplayRunnerStatus) -> None:
        encoded = msgspec.msgpack.encode(status)[: STATUS_BYTES - 2]
        os.pwrite(self._descriptor, len(encoded).to_bytes(2, "big") + encoded, 0)
