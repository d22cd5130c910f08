"""Compares a replay of a workflow function with the history that earlier turns have recorded."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from thaiyyal.workflows.call_comparison import describe_call, excerpt, repeats

if TYPE_CHECKING:
    from thaiyyal.workflows.function_run import FunctionRun

NOT_DETERMINISTIC: Final = "the function is not deterministic, or its code has changed"


class HistoryCheck:
    """The recorded calls of one function, and the first difference from them. `request` is that of `FunctionRun`."""

    def __init__(self, run: FunctionRun, request: Mapping[str, Any]) -> None:
        self._run = run
        self._is_fork = run.seed != run.execution_id  # A fork inherits the seed and the first calls.
        self._has_ended: bool = request["has_ended"]
        self.calls: list[list[Any]] = request["calls"]
        """The recorded calls, until the replay has passed all of them."""
        self.events: Final[int] = request["received"]
        self.cancelled: set[int] = set()  # by the replay
        self.matched: Final[list[list[str]] | None] = [] if request.get("matches_calls") else None
        """If this is a list, a replay ignores step IDs, and adds the step and the line of each recorded call."""
        self.differs_at: tuple[str, int] | None = None  # a source line, and the number of a call or -1
        self.mismatch = ""

    def was_cancelled(self, number: int) -> bool:
        """Return whether the history has this call as cancelled."""
        return number < len(self.calls) and self.calls[number][3]

    def check_call(self, recorded: list[Any], step: str, arguments: dict[str, Any], location: str) -> bool:
        """Return whether the function's next call repeats the recorded one, whose arguments are loaded."""
        number, fork_id = self._run.calls, self._run.execution_id if self._is_fork else ""
        if (recorded[0] == step or self.matched is not None) and repeats(recorded[1], arguments, fork_id):
            if self.matched is not None:
                self.matched.append([step, location])
            return True
        self.calls[number] = recorded
        now, before = describe_call(step, arguments), describe_call(*recorded[:2])
        same = next((at for at, char in enumerate(now) if before[at : at + 1] != char), 0)
        self.differs(location, f"its call {number} is now {excerpt(now, same)}", number, same)
        return False

    def check_event(self) -> None:
        """Compare the function with its history, after an event that an earlier turn has already passed on."""
        run = self._run
        may_end = self._has_ended or (self._is_fork and run.received == self.events)
        if run.outcome and not may_end:
            text = f"it now fails with {run.failure.message!r}" if run.failure else "it now ends early"
            self.differs(run.sites.location, text, run.calls if run.calls < len(self.calls) else None)
        if run.received < self.events:
            return
        if run.calls < len(self.calls):
            self.differs(run.waiting_location(), f"it has not made call {run.calls}", run.calls)
        for number, recorded in enumerate(self.calls):
            if recorded[3] and number in run.open and number not in self.cancelled:
                text = f"it still waits for call {number}, which it had cancelled"
                self.differs(run.open[number].location, text, number)
        self.calls, self.cancelled = [], set()

    def differs(self, location: str, text: str, number: int | None, position: int = 0) -> None:
        """Stop a replay that differs from its history."""
        if self.mismatch:
            return
        self._run.stop()
        self.differs_at = location, -1 if number is None else number
        self.mismatch = f"{location}: {NOT_DETERMINISTIC}: {text}"
        if number is not None and number < len(self.calls):
            step, arguments, recorded_at, _ = self.calls[number]
            recorded = (
                f"{step}(…)" if callable(arguments) else excerpt(describe_call(step, arguments), position)
            )
            self.mismatch += f", but the history has {recorded} from {recorded_at}"
