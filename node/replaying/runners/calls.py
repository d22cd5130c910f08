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

from node.replaying.runners import limits
from node.replaying.runners.messages import NOTE_BYTES, Note
from node.worker.user_steps import Attempt, current_attempt
from workflow.errors import StepFailed
from workflow.steps.base import Step, StepType

EFFECT: Final = "effect_in_pure_step"

_running: ContextVar[Note] = ContextVar("running")


class EffectDenied(BaseException):
    """No `Exception`: a client that would wait and try again is stopped at once."""


class _Logging:
    """An attempt whose log, with the traceback of a function that fails, goes where its prints go."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt

    def __getattr__(self, name: str) -> Any:
        return getattr(self._attempt, name)

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        print(text, *(f"{name}={value}" for name, value in fields.items()), sep="  ", file=sys.stderr)


class Calls:
    """Of this process. The only one that writes its note."""

    def __init__(self, note_descriptor: int) -> None:
        self._descriptor = note_descriptor
        self._between = Note()
        self._latest: Note | None = None  # threads that a function starts do not know whose they are
        self.denied: dict[tuple[str, str, tuple[int, ...]], str] = {}
        """In the present replay: by execution, step and round, the first thing that each has tried."""
        self.denied_outside = ""
        """The last thing that was tried by no step, as by a module that is imported."""
        self.prints_logs = True
        """Else they go to the attempt, as a debugger wants."""

    def begin(self, root: str = "", workflow_id: str = "", version: int | None = None) -> None:
        """Another replay."""
        self._between, self._latest, self.denied = Note(root, workflow_id, version), None, {}
        self._write(self._between)

    def watched(self, step_types: Mapping[str, StepType]) -> dict[str, StepType]:
        """The same, but that a function fails once it has tried an effect."""
        return {name: replace(each, run=self._watched(each)) for name, each in step_types.items()}

    def note(self, effect: str) -> bool:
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
        if self.note(effect):
            raise EffectDenied(effect)
        raise PermissionError(errno.EPERM, f"in a replay nothing {effect}")

    def _watched(self, step_type: StepType) -> Any:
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
        attempt, between = current_attempt.get(), self._between
        task, with_log = attempt.task, cast(Attempt, _Logging(attempt))
        call = self._latest = Note(
            between.root, between.workflow_id, between.version, task.execution_id, step.id, tuple(task.path)
        )
        token, lent = _running.set(call), current_attempt.set(with_log if self.prints_logs else attempt)
        self._write(call)
        try:
            yield
        except (Exception, EffectDenied, BaseExceptionGroup):
            if not call.tried:
                raise
        finally:
            _running.reset(token)
            current_attempt.reset(lent)
            self._write(between)
        if call.tried:
            raise StepFailed(f"it is declared pure, and {call.tried}", code=EFFECT, retryable=False)

    def _write(self, note: Note) -> None:
        encoded = msgspec.msgpack.encode(note)[: NOTE_BYTES - 2]
        os.pwrite(self._descriptor, len(encoded).to_bytes(2, "big") + encoded, 0)
