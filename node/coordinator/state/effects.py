"""The side effects that the node must carry out after applying a batch.

Followers use only the effects for their stores and their event feed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.state.audit.audit_chain import AuditRow
from node.coordinator.state.executions.deadletters import DeadLetter
from node.coordinator.state.executions.execution import Attempt, AttemptKey, Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import NumberedEvent
from node.coordinator.state.state import StoredDefinition
from node.coordinator.state.timers import TimerSet

if TYPE_CHECKING:
    from node.coordinator.state.store.history_pages import ImportedPage


class StartAccepted(Struct, frozen=True, gc=False):
    """The response to `Start`. `execution` is None if a repeated key refers to an execution that is no longer live."""

    id: str
    execution: Execution | None
    deduplicated: bool = False


class CommandRefused(Struct, frozen=True):
    """The response to a rejected command, which changed nothing.

    `code` is the code or the detail of an error in `node.errors`.
    """

    code: str
    message: str
    limit: str = ""
    retry_after_s: float = 1.0  # only for `overloaded`


CommandResponse = StartAccepted | CommandRefused | Execution | object | None


class ReadyAttempt(Struct, frozen=True, gc=False):
    """An attempt that can be dispatched (`ACTIVE`) or needs a grant (`QUEUED`).

    The entry is stale once `number` differs from the attempt's number.
    """

    execution: Execution
    scope: Scope
    attempt: Attempt
    number: int
    program: Program


class FinishedExecution(Struct, frozen=True, gc=False):
    """An execution that has reached a terminal status and no longer changes."""

    execution: Execution
    definition: StoredDefinition
    # One of the two times is set if this replaces an earlier record (node/coordinator/state/store/rewritten.py).
    rewritten_at: float = 0.0
    unrecorded: int = 0  # the earlier record's recording, to be deleted
    amended_at: float = 0.0

    @property
    def replaced_at(self) -> float:
        """When this replaced an earlier record, or 0."""
        return self.rewritten_at or self.amended_at


class FeatureRecord(Struct, frozen=True, array_like=True, gc=False):
    """A row that a feature stores in `history.db`, with the same retention as executions.

    `line` increases with each row of the same `owner`. `number` is the number of the newest execution at that time.
    """

    owner: str
    line: int
    number: int
    at: float
    row: bytes


class EndedChild(Struct, frozen=True, array_like=True, gc=False):
    """A child execution that has ended, and that a retried step of its parent waits for."""

    parent_id: str
    step: str
    path: tuple[int, ...]
    child_id: str


class Effects(Struct):
    """The effects of one batch, each list in the order of application. `answers` has one entry per command."""

    answers: list[CommandResponse]
    ready: list[ReadyAttempt]
    timers: list[TimerSet]
    timers_cleared: list[TimerSet]
    cancels: list[AttemptKey]
    finished: list[FinishedExecution]
    touched: list[Execution]  # new, or changed in a way that readers can see
    dropped: int = 0  # reports that were fenced off
    breakers: list[str] = []  # breakers that commands referred to
    parked: list[str] = []  # breakers that now block more attempts
    released: list[str] = []  # breakers that now block fewer attempts
    held: list[AttemptKey] = []  # their execution was paused, so stop dispatching them
    audited: list[AuditRow] = []  # new records of the audit log
    # Writes in parallel with a failure. Do not dispatch them, but let running ones finish.
    ends: list[AttemptKey] = []
    recorded: list[FeatureRecord] = []  # feature records for history.db
    moves: list[NumberedEvent] = []  # recorded events for history.db
    rewritten: tuple[FinishedExecution, ...] = ()  # only for history.db
    letters: tuple[DeadLetter, ...] = ()  # added, changed or removed
    workflows: tuple[str, ...] = ()  # keys of added, changed or removed workflows
    ended_children: list[EndedChild] = []  # the leader reads their records and proposes `ContinueChild`
    homes: tuple[str, ...] = ()  # tenants that this partition has started or stopped serving
    imported: tuple[ImportedPage, ...] = ()  # history from another partition, for history.db


def no_effects() -> Effects:
    """Return an empty `Effects`."""
    return Effects([], [], [], [], [], [], [])
