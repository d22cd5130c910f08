"""The state of an execution's compensations and `finally` steps.

The rules are in node/coordinator/run/sagas/. Steps are identified by ID and loop path, as in retry_state.py.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from node.language.messages import StepError

RESTARTED: Final = "restarted"
"""The outcome of an execution that has reached a `restart` step. Its final status is `completed`."""
PERSON: Final = "person"
"""The value of `Saga.waits_for` while in-doubt writes have to be resolved."""
FAILURES_LISTED_MAX: Final = 100


class Compensation(Struct, array_like=True):
    """A step that has, or may have, taken effect, with the values that its compensation reads.

    Top-level results are not copied, because the execution retains them.
    """

    step: str
    path: tuple[int, ...]
    number: int  # Compensations run in descending order of this number.
    values: dict[str, bytes] = {}  # by step ID
    item: bytes | None = None
    child: str = ""  # If set, this child execution runs its own compensations instead.
    is_due: bool = False  # Its step is in a cancelled part, so it runs even if the execution completes.

    @property
    def size(self) -> int:
        """The number of bytes in its values."""
        return sum(map(len, self.values.values())) + len(self.item or b"")


class FailedHandler(Struct, array_like=True, frozen=True):
    """A compensation that was given up. If `step` is "", the `finally` steps were given up."""

    step: str
    path: tuple[int, ...]
    error: StepError


class Saga(Struct, array_like=True):
    """The compensations of one execution, and its progress from the end of the normal flow to its final status.

    The dictionaries are keyed by `place_key`.
    """

    pending: dict[str, Compensation] = {}  # They run if the execution fails or is cancelled.
    due: dict[str, Compensation] = {}  # They run as soon as possible, starting with the last.
    stopping: dict[str, Compensation] = {}  # The cancelled children that may not have ended yet.
    running: Compensation | None = None
    running_key: str = ""
    waits_for: str = ""  # `PERSON`, or the ID of a child. The execution then counts one more parked attempt.
    outcome: str = ""  # The final status or `RESTARTED`, once the normal flow has ended.
    is_compensated: bool = False  # The outcome has made compensations due, so a retry cannot continue.
    finally_status: str = ""  # running | completed | failed | skipped
    registered: int = 0
    started: int = 0  # The number of handlers that have started. It is the last index in their loop path.
    completed: int = 0
    failed: int = 0
    failures: list[FailedHandler] = []
    size: int = 0  # The bytes of all values.
    restart_step: str = ""  # The step whose result holds the inputs of the successor.
    restarted_from: str = ""
    restarted_as: str = ""
    # The next three fields exist since feature level 21.
    restart_to: str = ""  # The version or label that an operator has chosen for the next restart.
    moving_to: int = 0  # The version that a successor must move to before its first step.
    move_problem: str = ""  # Why this successor has stayed on the version of its predecessor.

    @property
    def compensation_status(self) -> str:
        """The result of the compensations that have ended: none, completed or failed."""
        return "failed" if self.failed else "completed" if self.completed else "none"

    def entries(self) -> Iterator[Compensation]:
        """Yield the compensations that have not ended, and the children that are stopping."""
        if self.running is not None and self.running_key not in self.stopping:
            yield self.running
        for entries in (self.stopping, self.due, self.pending):
            yield from reversed(entries.values())

    def awaits(self, child_id: str) -> bool:
        """Return whether the execution cannot end before this child has."""
        return self.waits_for == child_id or any(entry.child == child_id for entry in self.stopping.values())

    def values(self) -> Iterator[bytes]:
        """Yield all stored values."""
        for entry in self.entries():
            yield from filter(None, (*entry.values.values(), entry.item))
