"""Tells a function's bugs from its deliberate failures. A bug pauses an execution that has anything to lose.

The turn that meets the bug is not applied, so fixed code can continue from the history before it.
"""

from __future__ import annotations

import ast
import asyncio
import contextlib
import sys
from collections.abc import Iterator
from functools import lru_cache
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.call_sites import CallSites
from thaiyyal.workflows.errors import CallFailed
from thaiyyal.workflows.event_loop import WorkflowLoop
from thaiyyal.workflows.failures import RestartRequested, failure_of
from thaiyyal.workflows.sources import THAIYYAL_FOLDER, UNKNOWN, FunctionSource, last_name

if TYPE_CHECKING:
    from thaiyyal.workflows.function_run import FunctionRun

_CODES: Final = frozenset(
    {
        *("function_failed", "forbidden_call", "call_unknown", "not_storable"),
        *("invalid_data", "deadlock", "function_stuck"),
    }
)
"""The codes with which the runtime reports a mistake in the function."""
_JUMPS: Final = (ast.Return, ast.Break, ast.Continue)
_PASS_ON: Final = (THAIYYAL_FOLDER, contextlib.__file__)
"""Files whose frames catch no exception of a function."""


class FunctionBug(StepFailed):
    """Ends a turn without applying it, because a bug pauses the execution."""


class BugPause:
    """Stops one function at a bug, if that pauses its execution."""

    def __init__(self, run: FunctionRun) -> None:
        self._run = run
        self.rule = ""  # The `on_bug` of the latest request (turns.py).
        self.has_effects = False  # It has registered a compensation, or a handler has finished.
        self._is_failing = False  # A bug has not paused the function, which is now unwinding.
        self.found: FunctionBug | None = None

    def judge(
        self, error: BaseException | None, *, is_of_task: bool = False, is_located: bool = False
    ) -> None:
        """Judge the exception that will end the function. If it `is_located`, its message has the source line."""
        if error is None or not is_bug(error):
            return
        run, applies = (
            self._run,
            self.rule == "pause" or (self.rule == "pause_after_undo" and self.has_effects),
        )
        if applies and run.is_live and not (self._is_failing or run.is_unwinding):
            failure, trace = failure_of(error, run.sites, is_of_task=is_of_task)
            if trace:
                run.report_log("stderr", trace, {})
            self.found = FunctionBug(str(error) if is_located else failure.message, code=failure.code)
            run.stop()
        self._is_failing = True

    def judge_early(self, handled: BaseException) -> None:
        """Judge an exception before the cleanup that it has started makes a call, which fixed code would not make."""
        run = self._run
        ends_function = asyncio.current_task() in (run.main, *(each.task for each in run.handlers.running))
        if ends_function and is_bug(handled) and _will_escape(handled, sys._getframe(), run.sites):
            self.judge(handled)


def is_bug(error: BaseException | None) -> bool:
    """Return whether an exception is unexpected, unlike a failed call, a `StepFailed` or an expired timeout."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_bug, error.exceptions))
    if isinstance(error, StepFailed):
        return not isinstance(error, CallFailed) and error.code in _CODES
    return error is not None and not isinstance(
        error, TimeoutError | RestartRequested | asyncio.CancelledError | GeneratorExit
    )


def _will_escape(error: BaseException, frame: FrameType | None, sites: CallSites) -> bool:
    """Return whether the source shows that no frame of the current task will catch the exception that it handles.

    The task is then in a `finally` block, or in an `except` block that raises the exception again.
    """
    while frame is not None and frame.f_code is not WorkflowLoop.run_until_idle.__code__:
        file, line = frame.f_code.co_filename, frame.f_lineno
        if file in sites.own:
            sources = [each for each in sites.sources if each.file == file and _has_line(each.node, line)]
            if not sources or frame.f_code.co_name == "__aexit__":
                return False
            for block, caught in (each for source in sources for each in _catching_blocks(source)):
                if _has_line(block, line) and isinstance(error, caught):
                    return False
        elif not file.startswith(_PASS_ON) and frame.f_globals.get("__package__") != "asyncio":
            return False
        frame = frame.f_back
    return True


def _has_line(node: Any, line: int) -> bool:
    return bool(node.lineno <= line <= node.end_lineno)


@lru_cache(maxsize=1000)
def _catching_blocks(source: FunctionSource) -> list[tuple[ast.stmt, Any]]:
    """Return the statements that may swallow an exception, each with the classes that it catches."""
    return [
        (node, each) for node in source.walk() if isinstance(node, ast.stmt) for each in _caught(source, node)
    ]


def _caught(source: FunctionSource, node: ast.stmt) -> Iterator[Any]:
    if isinstance(node, ast.TryStar):
        yield BaseException
    elif isinstance(node, ast.Try):
        if _jumps(node.finalbody):
            yield BaseException
        for handler in node.handlers:
            last = handler.body[-1]
            raises_again = isinstance(last, ast.Raise) and (
                not last.exc or last_name(last.exc) == handler.name
            )
            if _jumps(handler.body) or not raises_again:
                yield _classes(source, [handler.type] if handler.type else [])
    elif isinstance(node, ast.With | ast.AsyncWith):
        for call in (item.context_expr for item in node.items):
            if isinstance(call, ast.Call) and source.resolve(call.func) is contextlib.suppress:
                yield _classes(source, call.args)
            elif isinstance(call, ast.Call) and _may_swallow(source.resolve(call.func)):
                yield BaseException


def _may_swallow(manager: Any) -> bool:
    """Return whether a function or class that makes a context manager is known, and is not one of asyncio."""
    return manager is not UNKNOWN and not getattr(manager, "__module__", "").startswith("asyncio")


def _jumps(body: list[ast.stmt]) -> bool:
    return any(isinstance(each, _JUMPS) for statement in body for each in ast.walk(statement))


def _classes(source: FunctionSource, nodes: list[ast.expr]) -> Any:
    found = tuple(map(source.constant, nodes))
    return found if found and UNKNOWN not in found else BaseException
