"""Delays the last stretch of a function until its handlers have their results.

A function computes its result, or the inputs of its restart, from state that a running handler may still change. It
cannot wait at that point, because `return` and `ctx.restart` do not. So the turn is run again with a *hold*: from the
same event on, only handlers run, until none of them waits for a call. The history records the hold as a mark.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any

from thaiyyal.workflows.event_loop import WorkflowLoop
from thaiyyal.workflows.handlers.conditions import current_handler


class EndedTooEarly(Exception):
    """Ends a run, which must be repeated with a hold from the event `at` on."""

    def __init__(self, at: int) -> None:
        self.at = at


def hold_mark(at: int) -> str:
    """Return the key of the mark of a hold."""
    return f"hold {at}"


class Hold:
    """Sets aside the callbacks and events of everything but handlers."""

    def __init__(self, loop: WorkflowLoop) -> None:
        self._loop = loop
        self.is_on = False
        self._callbacks: list[asyncio.Handle] = []
        self.events: deque[tuple[int, int, Any]] = deque()

    def start(self) -> None:
        self.is_on, self._loop.sets_aside = True, self._sets_aside

    def end(self) -> None:
        """Let the callbacks run. The owner then passes on `events`, one at a time."""
        self.is_on, self._loop.sets_aside = False, None
        self._loop.ready.extend(self._callbacks)
        self._callbacks = []

    def _sets_aside(self, handle: asyncio.Handle) -> bool:
        if handle.get_context().get(current_handler) is not None:
            return False
        self._callbacks.append(handle)
        return True
