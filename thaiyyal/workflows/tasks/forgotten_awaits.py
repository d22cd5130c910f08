"""Notices the coroutines that a running workflow function drops without awaiting them.

Python reports a coroutine when its last reference goes, which is at the same point in every replay. guards.py passes
the reports on.
"""

from __future__ import annotations

import ast
import gc
import inspect
from functools import lru_cache
from types import CoroutineType, FrameType
from typing import Any, Final

from thaiyyal.workflows.call_sites import CallSites
from thaiyyal.workflows.errors import MissingAwait
from thaiyyal.workflows.event_loop import WorkflowLoop
from thaiyyal.workflows.unused_results import calls_by_line

_CONTAINERS: Final = frozenset({list, tuple, set, dict, frozendict})
_NESTING_MAX: Final = 3


class ForgottenAwaits:
    """Distinguishes a missing `await` from one that an exception or a cancellation has skipped."""

    def __init__(self, sites: CallSites, loop: WorkflowLoop, *, is_enabled: bool) -> None:
        self._sites, self._loop, self._is_enabled = sites, loop, is_enabled
        self._dropped: list[tuple[str, int, str]] = []
        self.has_unwound = False
        """Whether the function or a task has been cancelled or has raised an exception."""

    def add(self, coroutine: Any) -> bool:
        """Record a coroutine that has not started, and return True, if the user's code has created it."""
        name = coroutine.__name__
        for file, line, function in (coroutine.cr_origin or ()) if self._is_enabled else ():
            if file in self._sites.own:
                self._dropped.append((file, line, name))
                return True
            name = function
        return False

    def function_ended(self, frame: FrameType | None) -> None:
        """Check the variables of the function too, which outlive it for inspection."""
        values = list(frame.f_locals.values()) if frame and self._is_enabled else []
        for _ in range(_NESTING_MAX):
            for each in [each for each in values if type(each) is CoroutineType]:
                if inspect.getcoroutinestate(each) == inspect.CORO_CREATED and self.add(each):
                    each.close()
            values = gc.get_referents(*[each for each in values if type(each) in _CONTAINERS])
        self.report()

    def report(self) -> bool:
        """Pass the first new mistake to the supervisor, and return whether there is one."""
        if not self._dropped:
            return False
        dropped, self._dropped = sorted(self._dropped), []
        may_be_skipped = self.has_unwound or _can_skip_awaits(self._sites)
        may_be_skipped = may_be_skipped or any(task._exception for task in self._loop.tasks)
        for file, line, name in dropped:
            calls = calls_by_line(self._sites).get((file, line), {"": False})
            if not may_be_skipped or calls.get(name, all(calls.values())):
                error = MissingAwait(name, f"{self._sites.own.name_of(file)}:{line}")
                self._loop.owner.supervisor.callback_failed(error)
                return True
        return False


@lru_cache(maxsize=1000)
def _can_skip_awaits(sites: CallSites) -> bool:
    """Return whether the code can go on after an exception, or can close a coroutine that holds another one."""
    return any(
        isinstance(node, ast.Try | ast.TryStar | ast.With | ast.AsyncWith)
        or (isinstance(node, ast.Attribute) and node.attr in ("close", "aclose"))
        for source in sites.sources
        for node in source.walk()
    )
