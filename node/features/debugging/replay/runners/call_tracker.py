"""Tracks which user function is running, to attribute a side effect to its step even if it catches the error."""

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
    """Raised for a blocked side effect. It is not an `Exception`, so that clients do not catch it and retry."""


class _LoggingAttempt:
    """Wraps an attempt so that its log, including tracebacks, goes to stderr."""

    def __init__(self, attempt: CurrentAttempt) -> None:
        self._attempt = attempt

    def __getattr__(self, name: str) -> Any:
        return getattr(self._attempt, name)

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        print(text, *(f"{name}={value}" for name, value in fields.items()), sep="  ", file=sys.stderr)


class CallTracker:
    """Tracks the function calls of this process. It is the only writer of the shared status."""

    def __init__(self, status_descriptor: int) -> None:
        self._descriptor = status_descriptor
        self._idle_status = ReplayRunnerStatus()
        # used by threads that a function starts, which lack its context
        self._latest: ReplayRunnerStatus | None = None
        self.denied: dict[tuple[str, str, tuple[int, ...]], str] = {}
        """The first effect that each step attempted in the current replay, by execution, step and round."""
        self.denied_outside = ""
        """The last effect attempted outside any step, for example during an import."""
        self.prints_logs = True
        """Whether logs are printed. Otherwise they go to the attempt, which a debugger needs."""

    def start_replay(self, root: str = "", workflow_id: str = "", version: int | None = None) -> None:
        """Reset the tracker for a new replay."""
        self._idle_status, self._latest, self.denied = (
            ReplayRunnerStatus(root, workflow_id, version),
            None,
            {},
        )
        self._write(self._idle_status)

    def wrap_step_types(self, step_types: Mapping[str, StepType]) -> dict[str, StepType]:
        """Return the step types, wrapped so that a function fails if it attempts an effect."""
        return {name: replace(each, run=self._wrap(each)) for name, each in step_types.items()}

    def record_effect(self, effect: str) -> bool:
        """Record an attempted effect, and return whether a step attempted it."""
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
        """Block an effect. Outside a step this raises `PermissionError`, which an imported module may handle."""
        if self.record_effect(effect):
            raise EffectDenied(effect)
        raise PermissionError(errno.EPERM, f"not allowed in a replay: the code {effect}")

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
        except Exception, EffectDenied, BaseExceptionGroup:
            if not call.tried:
                raise
        finally:
            _running.reset(token)
            current_attempt.reset(attempt_token)
            self._write(idle)
        if call.tried:
            raise StepFailed(f"it is declared pure, but {call.tried}", code=EFFECT, retryable=False)

    def _write(self, status: ReplayRunnerStatus) -> None:
        encoded = msgspec.msgpack.encode(status)[: STATUS_BYTES - 2]
        os.pwrite(self._descriptor, len(encoded).to_bytes(2, "big") + encoded, 0)
