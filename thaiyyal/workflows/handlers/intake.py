"""Turns the waiting messages of a function into events, and takes back one that is rejected at once."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from thaiyyal.workflows.handlers.running import RunningHandler

if TYPE_CHECKING:
    from thaiyyal.workflows.function_run import FunctionRun


class MessageIntake:
    """Passes updates and signals to the handlers of one function."""

    def __init__(self, run: FunctionRun) -> None:
        self._run = run
        self.count = 0
        self.new: list[list[Any]] = []
        """The `messages` of the response (turns.py)."""
        self.held_when_spoiled: list[int] | None = None
        """The held signals, once a rejected message may have changed the function. It must then be discarded."""

    def take(self, waiting: list[list[Any]], until: float) -> bool:
        """Take the messages that arrived up to this time and can start. Return False if the run is then spoiled."""
        run = self._run
        while found := next(
            (each for each in waiting if each[2] <= until and run.handlers.can_start(each[0])), None
        ):
            waiting[:] = [each for each in waiting if each is not found]
            counts, held = list(map(len, run.commands())), run.held_signals()
            before = run.received, run.calls, run.loop.now, self.count
            handler = self._start(*found)
            self.new.append([found[0], -1 if handler.is_rejected else before[0]])
            if handler.is_rejected:
                run.received, run.calls, run.loop.now, self.count = before
                for commands, count in zip(run.commands(), counts, strict=True):
                    del commands[count:]
                if not handler.has_changed_nothing:
                    self.held_when_spoiled = held
                    return False
            run.run_until_idle()
        return True

    def replay(self, name: str, key: str, at: float, payload: Any) -> None:
        """Pass on a message that an earlier turn has taken."""
        run = self._run
        site = run.handlers.sites.get(name)
        location = run.sites.location if site is None else run.handlers.location_of(site)
        if not run.handlers.can_start(name):
            run.history.differs(location, f"it has no handler that can take {name} at this point", None)
        elif self._start(name, key, at, payload).is_rejected:
            run.history.differs(location, f"it now rejects a message {name} that it had accepted", None)
        run.run_until_idle()

    def _start(self, name: str, key: str, at: float, payload: Any) -> RunningHandler:
        self.count += 1
        self._run.begin_event(at, f"message {self.count}")
        return self._run.handlers.start(self.count, name, key, payload)
