"""Tracks the signals that tasks have taken, but that no code has looked at, so that they can be given back.

Only a task that runs `ctx.signal` directly, as in `gather(ctx.signal("a"), ...)`, can hold a signal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any, NamedTuple

from thaiyyal.workflows.event_loop import WorkflowTask


class _Held(NamedTuple):
    call: int
    name: str
    reader: WorkflowTask  # the task that has called `ctx.signal`
    group: Any  # the `TaskGroup` of the task that holds the signal, or None


class HeldSignals:
    """The held signals of one function."""

    def __init__(self) -> None:
        self._held: dict[WorkflowTask, _Held] = {}

    def add(self, task: WorkflowTask, call: int, name: str, reader: WorkflowTask) -> None:
        """Record that a task has taken a signal, unless its end will notify the function's code."""
        group = None
        for callback in task.waiters():
            if isinstance(owner := getattr(callback, "__self__", None), asyncio.TaskGroup):
                group = owner
            elif getattr(callback, "__qualname__", "") != "gather.<locals>._done_callback":
                return
        self._held[task], task.holds_signal = _Held(call, name, reader, group), True

    def remove(self, task: WorkflowTask) -> None:
        """Forget the signal of a task that has rejected it."""
        self._held.pop(task, None)
        task.holds_signal = False

    def calls(self) -> list[int]:
        """Return the calls whose signals are held."""
        return sorted(held.call for _, held in self._unread()) if self._held else []

    def is_held_for(self, reader: WorkflowTask) -> bool:
        """Return whether a signal that this task has requested has not reached it."""
        return any(held.reader is reader for _, held in self._unread())

    def unwanted(self, name: str) -> Iterator[tuple[int, WorkflowTask]]:
        """Yield the calls and tasks that hold this signal, and that the function has given up."""
        for task, held in self._unread():
            if held.name == name and (task.is_unwanted or (held.group is not None and held.group._aborting)):
                yield held.call, task

    def _unread(self) -> list[tuple[WorkflowTask, _Held]]:
        if self._held:
            self._held = {task: held for task, held in self._held.items() if not _is_read(task, held.group)}
        return list(self._held.items())


def _is_read(task: WorkflowTask, group: Any) -> bool:
    """A `TaskGroup` that has ended normally tells the function that its signals have arrived."""
    has_joined = group is not None and group._exiting and not (group._tasks or group._aborting)
    return has_joined or task.is_seen or task.has_returned_signal or task._exception is not None
