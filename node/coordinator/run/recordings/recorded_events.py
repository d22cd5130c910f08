"""What a recording is made of: all that has moved one execution, and what the run rule took from elsewhere meanwhile.

They belong to their execution. Tags and field order are the format on disk: never reused, new fields go to the end.

A recording **leans** on the record of its execution for what never changes there: how it was started, its inputs, and
the results of the root's steps that are done. Where that does change, by a retry or a migration, `Before` keeps it.
The usual report is not in it at all: the journal has all of it (`AsTold`).
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, Final, Generic, TypeVar

from msgspec import Struct

from node.coordinator.state.executions.deadletters import DeadLetter
from node.coordinator.state.executions.recordings import RecordedRules
from node.language.messages import Spawn, Usage

IN_RECORD: Final = b""
"""In place of a value that the record has."""
WaitRefusal = tuple[str, str, bool]
"""(code, text, retryable) of why a step does not get what it asks for."""
C = TypeVar("C")


class LookupKind(IntEnum):
    """What the rule asks of the tables that executions share, and what it is told unless all is as usual."""

    CHANCE = 1  # of a retry's delay: a number in [0, 1)
    SLOT = 2  # True: the step has one already
    RATE = 3  # its moment, if that is yet to come; or a text: too many wait
    WINDOW = 4  # True: the write has to wait for a grant
    BREAKER = 5  # (destination, reason) of one that holds it
    LETTER = 6  # number of the dead letter; (how many there are,) if there is no room
    HOLD = 7  # True: a hold keeps its dead letter
    KEYED = 8  # of the cache and of rates: a value, a moment, or `Refusing`
    CHILD = 9  # its id; or a value for the step, which asks again; or `Refusing`
    CHILD_END = 10  # the outcome of one that has ended as it began
    PROBLEM = 11  # why a result does not count: of its payloads, of its keys
    NODE_KIND = 12  # the label `class` of the node that had the attempt
    BREAKPOINT = 13  # (ids, until when) of those that hold the step
    CHILD_WRITES = 14  # True: the child of a cancelled execution has a running write
    CHILD_WITHOUT_EFFECTS = 15  # True: the version of a new child has no step with an effect
    CHILD_ACTIVE_TIME = 16  # the active time in microseconds, if a child has increased it


class LookupResult(Struct, frozen=True, array_like=True, gc=False):
    """One such answer, for the step of a segment under a loop path."""

    about: int
    segment: int
    path: tuple[int, ...]
    answer: Any


class RecordedEvent(Struct, array_like=True, omit_defaults=True, gc=False):
    """`at`: cluster time. `taken` is complete when the command is applied."""

    at: float
    taken: list[LookupResult] | None


LATER: Final = RecordedEvent(0.0, None)
"""For `touch`: whoever calls it records the move, once it is known."""


class PlainStart(RecordedEvent, tag=1):
    """Accepted as its record says, with nothing before its first steps. Any other start is an `Image`."""

    rules: RecordedRules


class SegmentDone(RecordedEvent, tag=2):
    """A segment of the root has results, which the record has, and more than its entry in the journal tells."""

    segment: int
    steps: tuple[int, ...]
    live: tuple[int, ...]
    state: bytes | None
    timings: dict[int, tuple[int, int]]
    usage: Usage | None
    node: str | None
    held_us: int


class JournaledReports(RecordedEvent, tag=11):
    """So many reports have come since the move before, each as the next entry of the journal tells it. Those behind
    the last move are counted in the record."""

    count: int


class WritesGranted(RecordedEvent, tag=12):
    """Writes above the window, by segment and loop path."""

    steps: list[tuple[int, tuple[int, ...]]]


class CommandApplied(RecordedEvent, Generic[C], tag=3):
    """A command of the log, cut down to this execution."""

    command: C


class _StepEvent(RecordedEvent):
    segment: int
    path: tuple[int, ...]


class SlotAcquired(_StepEvent, tag=4):
    """It gets a slot."""


class LimitRejected(_StepEvent, tag=5):
    """It fails for want of a slot, or of a moment of its rate."""

    why: str


class BreakerReleased(_StepEvent, tag=6):
    """Its breaker lets it go."""


class BreakpointEnded(_StepEvent, tag=13):
    """A breakpoint that holds it has `ended`: expired, or removed `by` somebody."""

    breakpoint: str
    ended: str
    by: str


class ChildEnded(_StepEvent, tag=7):
    """The execution that it waits for."""

    outcome: bytes
    is_in_doubt: bool = False  # a write of the child may be in doubt; from feature level 20


class RulesChanged(RecordedEvent, tag=8):
    """Of the cluster, since the move before."""

    rules: RecordedRules


class SettledStep(Struct, frozen=True, array_like=True, gc=False):
    """A step has its result. `value` None: it was skipped within its task. `ports`: which it has taken and which not,
    where its value cannot be read by everybody."""

    step: str
    path: tuple[int, ...]
    value: bytes | None
    ports: dict[str, bool] | None = None


class SpawnedLoop(Struct, frozen=True, array_like=True):
    """A loop has asked for rounds. The first of them has the index `first` in its path."""

    step: str
    path: tuple[int, ...]
    first: int
    spawn: Spawn


class SharedStateUpdate(Struct, frozen=True, array_like=True):
    """The state that steps share, as a task has reported it: with the changes of these further steps."""

    value: bytes
    steps: list[str]


class InheritedValues(Struct, frozen=True, array_like=True):
    """What a fork has of its origin, and its record does not keep. It belongs to the fork."""

    settled: list[SettledStep]
    spawned: list[SpawnedLoop]
    states: list[SharedStateUpdate]


class RecordSnapshot(RecordedEvent, tag=9):
    """The execution as a command has left it that has no move of its own: a fork, a retry, a migration, what happens
    before the first step, what features do. Its journal lacks the first `entries`, which are as they were."""

    rules: RecordedRules
    record: bytes
    entries: int
    letters: list[DeadLetter]
    inherited: InheritedValues | None = None  # of a fork, as it begins


class PriorRecord(RecordedEvent, tag=10):
    """The record, without its journal, that the moves up to here lean on. Ahead of a migration it has its values and
    its definition; ahead of a retry it leans on the next one."""

    record: bytes
    control: bytes = b""
    payload: bytes = b""
