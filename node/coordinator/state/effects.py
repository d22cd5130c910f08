"""What applying a batch asks of the shell. Followers keep what is for their stores and their feed, and drop the
rest."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.audit.audit_chain import AuditRow
from node.coordinator.state.executions.deadletters import DeadLetter
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import NumberedEvent
from node.coordinator.state.state import Attempt, AttemptKey, Execution, Scope, StoredDefinition


class StartAccepted(Struct, frozen=True, gc=False):
    """Answer to Start. `execution` is None when the one that a repeated key led to is no longer live."""

    id: str
    execution: Execution | None
    deduplicated: bool = False


class CommandRefused(Struct, frozen=True):
    """Answer to a command that changed nothing; `code` is that of the error in node/errors.py, or its detail."""

    code: str
    message: str
    limit: str = ""
    retry_after_s: float = 1.0  # of an `overloaded`


CommandResponse = StartAccepted | CommandRefused | Execution | object | None


class TimerKey(Struct, frozen=True, array_like=True, gc=False):
    """Which deadline: of an attempt, or with segment -1 of the execution."""

    id: str
    segment: int
    path: tuple[int, ...]
    attempt: int


ROW_TIMER: Final = -4
"""Segment of a timer that a feature's table has set: `Alarms.listeners` are told, by the first part of its `id`, which
ends at the first "/"."""


class ReadyAttempt(Struct, frozen=True, gc=False):
    """An attempt that may be dispatched (ACTIVE) or asks for a grant (QUEUED). Stale once its `number` differs."""

    execution: Execution
    scope: Scope
    attempt: Attempt
    number: int
    program: Program


class TimerSet(Struct, frozen=True, gc=False):
    """Fire `key` at `due`, not before. `wall`: due is wall time, not cluster time."""

    key: TimerKey
    due: float
    wall: bool = False


class FinishedExecution(Struct, frozen=True, gc=False):
    """An execution that has become terminal; nothing changes it any more."""

    execution: Execution
    definition: StoredDefinition
    rewritten_at: float = 0.0  # it had ended before: this takes the place of its record (store/rewritten.py)
    unrecorded: int = 0  # and this recording, which it had, is to be deleted


class FeatureRecord(Struct, frozen=True, array_like=True, gc=False):
    """What a feature keeps in history.db for as long as executions. `owner` names whose it is, `line` grows with each
    one of an owner; `number` is that of the newest execution then."""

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
    """Collected over one batch, each list in order of application. `answers` has one entry per command."""

    answers: list[CommandResponse]
    ready: list[ReadyAttempt]
    timers: list[TimerSet]
    timers_cleared: list[TimerSet]
    cancels: list[AttemptKey]
    finished: list[FinishedExecution]
    touched: list[Execution]  # it is new, or something that a reader can see has changed
    dropped: int = 0  # reports that were fenced off
    breakers: list[str] = []  # commands have spoken of these
    parked: list[str] = []  # these breakers hold more than before
    released: list[str] = []  # and these less
    held: list[AttemptKey] = []  # their execution was paused: not to be handed out any more
    audited: list[AuditRow] = []  # new records of the audit log
    ends: list[AttemptKey] = []  # writes beside a failure: not to be handed out; what runs may end
    recorded: list[FeatureRecord] = []  # for history.db, beside executions
    moves: list[NumberedEvent] = []  # the same: of their recordings
    rewritten: tuple[FinishedExecution, ...] = ()  # for history.db alone
    letters: tuple[DeadLetter, ...] = ()  # that have come, changed or gone
    workflows: tuple[str, ...] = ()  # the same of registered workflows, by their keys
    ended_children: list[EndedChild] = []  # the leader reads their records and proposes `ContinueChild`


def no_effects() -> Effects:
    """An empty collection."""
    return Effects([], [], [], [], [], [], [])
