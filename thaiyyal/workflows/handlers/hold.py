"""Delays the last stretch of a function until its handlers have their results.

A function computes its result, or the inputs of its restart, from state that a running handler may still change. It
cannot wait at that point, because `return` and `ctx.restart` do not. So the turn is run again with a *hold*: from the
same event on, only the handlers run, until none of them waits for a call. The history records the hold as a mark.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from typing import TYPE_CHECKING, Any

from thaiyyal.workflows.handlers.conditions import current_handler

if TYPE_CHECKING:
    from thaiyyal.workflows.function_run import FunctionRun
    from thaiyyal.workflows.handlers.running import RunningHandler


class EndedTooEarly(Exception):
    """Ends a run, which must be repeated with this mark at the event `at`."""

    def __init__(self, mark: str, at: int) -> None:
        self.mark, self.at = mark, at


class Hold:
    """Sets aside the callbacks and events of everything but the running handlers that have not tried to restart."""

    def __init__(self, run: FunctionRun) -> None:
        self._run = run
        self.is_on = False
        self._held: set[int] = set()  # the numbers of handlers
        self._callbacks: list[asyncio.Handle] = []
        self.events: deque[tuple[int, int, Any]] = deque()
        self.needed: EndedTooEarly | None = None

    def start_if_marked(self, message: int) -> None:
        """Start the hold that the history has for the current event, which may start the handler `message`."""
        run = self._run
        for number in (0, message, *(each.number for each in run.handlers.running)):
            if run.generated.marked_at(self._mark(number)) < math.inf:
                self._held.add(number)
                self.is_on, run.loop.sets_aside = True, self._sets_aside

    def check_end(self) -> bool:
        """Return True if the current task must not end the function yet, so that the turn has to be repeated."""
        run, handler = self._run, current_handler.get()
        number = handler.number if handler in run.handlers.running else 0
        is_first_time = run.is_live and run.generated.marked_at(self._mark(number)) == math.inf
        if is_first_time and self.is_awaiting_call(but=number):
            self.needed = EndedTooEarly(self._mark(number), run.received)
        return self.needed is not None

    def _mark(self, number: int) -> str:
        return f"hold {self._run.received} {number}"

    def is_awaiting_call(self, *, but: int = 0) -> bool:
        """Return whether a handler that may run waits for a call. A timeout or a poll may wait for the function."""
        for call in self._run.open.values():
            handler, waiter = call.handler, call.waiter
            if handler is None or waiter is None or handler.number == but or not self.lets_run(handler):
                continue
            if isinstance(waiter, asyncio.Future):
                return True
            is_timeout = isinstance(getattr(waiter._callback, "__self__", None), asyncio.Timeout)  # type: ignore[attr-defined]
            line = self._run.handlers.line_of(handler)
            if not (is_timeout or any(line in each for each in handler.site.while_loops)):
                return True
        return False

    def lets_run(self, handler: RunningHandler | None) -> bool:
        """Return whether the code of this handler, or else of the function itself, may run during a hold."""
        return (
            handler is not None and handler in self._run.handlers.running and handler.number not in self._held
        )

    def end(self) -> None:
        """Let the callbacks run. The owner then passes on `events`, one at a time."""
        self.is_on, self._run.loop.sets_aside = False, None
        self._run.loop.ready.extend(self._callbacks)
        self._callbacks, self._held = [], set()

    def _sets_aside(self, handle: asyncio.Handle) -> bool:
        if self.lets_run(handle.get_context().get(current_handler)):
            return False
        self._callbacks.append(handle)
        return True
