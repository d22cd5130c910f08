"""Indexes an execution's rounds, results, edited inputs and shared-state writes by event. Pure.

One move produces several events, and an execution discards a round when it ends. The ledger assigns each change to its
own event and retains it. It holds no decrypted values, so it is cached with its timeline and shared by all callers.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import Final, NamedTuple

from node.features.debugging.recordings.responses import RoundStatus
from node.features.debugging.recordings.timeline import TimelineResult
from node.language.messages import SegmentResult, Task

Path = tuple[int, ...]

_SEQ: Final = itemgetter(0)
UNDO: Final = ".undo"
"""The rounds of a compensation belong to a pseudo-loop, whose name is the compensated step's ID with this suffix."""
FINALLY: Final = "policy.finally"
"""The name of the pseudo-loop that the round of the `finally` steps belongs to."""


def is_handler(loop: str) -> bool:
    """Return whether this is the name of a handler's pseudo-loop."""
    return loop == FINALLY or loop.endswith(UNDO)


class LoopRound:
    """One run of a loop body, reminder or handler. A round that restarts is a new object with the same path."""

    __slots__ = ("began", "discarded_at", "item", "loop", "outer", "path", "statuses", "turn")

    def __init__(
        self, loop: str, path: Path, outer: LoopRound | None, item: bytes | None, *, began: int, turn: int
    ) -> None:
        self.loop = loop
        self.path = path
        self.outer = outer
        self.item = item
        """The encoded `{item, index, outer}`. None for a finished round inherited from another execution."""
        self.began = began
        self.turn = turn
        self.discarded_at = 0
        """The event at which the round was discarded, or 0 if it never was."""
        self.statuses: list[tuple[int, RoundStatus]] = [(began, "running")]

    @property
    def is_handler(self) -> bool:
        """Whether it runs a compensation or the `finally` steps. Such a round outlives its enclosing round."""
        return is_handler(self.loop)

    def exists_at(self, seq: int) -> bool:
        """Return whether the round has started, and has not been discarded, at event `seq`."""
        exists = self.began <= seq and not 0 < self.discarded_at <= seq
        return exists and (self.outer is None or self.outer.exists_at(seq))

    def status(self, seq: int) -> RoundStatus:
        """Return the status at event `seq`, at which the round must exist."""
        return (latest(self.statuses, seq) or self.statuses[0])[1]


class InputEdit(NamedTuple):
    """An edit that replaces a step's input with `value` from event `seq` on.

    `source` is the step whose result is replaced, or `ITEM`. An empty `value` removes the edit.
    """

    seq: int
    source: str
    value: bytes


class SharedStateWrite(NamedTuple):
    """A change to the shared state by a step of type `type`, described by the step's result.

    If `result` is None, the execution started with the shared state `inherited`.
    """

    before: SharedStateWrite | None
    result: TimelineResult | None
    type: str = ""
    inherited: bytes = b""


class RecordedStepRun(NamedTuple):
    """One run of a step, in a task that has reported. `shared` is the last write that the step saw."""

    seq: int
    turn: int
    task: Task
    result: SegmentResult
    edit: InputEdit | None
    shared: SharedStateWrite | None


Key = tuple[LoopRound | None, str]
"""A round and a step in it. None is the root scope."""


class ExecutionLedger:
    """The index of one execution, filled by `ledger_builder.py`.

    Each list is sorted by event number, which is the first field of its entries.
    """

    def __init__(self) -> None:
        self.rounds: list[LoopRound] = []
        self.by_path: dict[Path, list[LoopRound]] = defaultdict(list)
        self.results: dict[Key, list[TimelineResult]] = defaultdict(list)
        """The results of each step. An entry with an empty value removes the previous result."""
        self.results_by_event: dict[int, list[tuple[LoopRound | None, TimelineResult]]] = defaultdict(list)
        """The entries of `results`, by event."""
        self.runs: dict[Key, list[RecordedStepRun]] = defaultdict(list)
        self.edits: dict[Key, list[InputEdit]] = defaultdict(list)
        self.children: dict[Key, list[tuple[int, str]]] = defaultdict(list)
        self.writes: list[tuple[int, SharedStateWrite | None]] = []
        """The latest effective write from each event on. A failed attempt's writes apply until the next is
        scheduled.
        """

    def round(self, loop: str, path: Path, seq: int) -> LoopRound | None:
        """Return the loop's round at `path`, if it exists at event `seq`."""
        for each in reversed(self.by_path.get(path, ())):
            if each.loop == loop and each.exists_at(seq):
                return each
        return None

    def result(self, round: LoopRound | None, step: str, seq: int) -> TimelineResult | None:
        """Return the step's result in this round. Enclosing rounds are not searched."""
        found = latest(self.results.get((round, step), ()), seq)
        return found if found is not None and found.value else None

    def run(self, round: LoopRound | None, step: str, seq: int) -> RecordedStepRun | None:
        """Return the step's latest run up to event `seq`."""
        return latest(self.runs.get((round, step), ()), seq)

    def edit(self, round: LoopRound | None, step: str, seq: int) -> InputEdit | None:
        """Return the input edit that applies to the step at event `seq`."""
        found = latest(self.edits.get((round, step), ()), seq)
        return found if found is not None and found.value else None

    def child(self, step: str, path: Path, seq: int) -> str | None:
        """Return the ID of the latest child execution that the step started."""
        for round in self.by_path.get(path, ()) if path else (None,):
            found = latest(self.children.get((round, step), ()), seq)
            if found is not None and (round is None or round.exists_at(seq)):
                return found[1]
        return None

    def write(self, seq: int) -> SharedStateWrite | None:
        """Return the latest effective write at event `seq`."""
        found = latest(self.writes, seq)
        return None if found is None else found[1]


def latest[T: tuple[object, ...]](timed: Sequence[T], seq: int) -> T | None:
    """Return the last entry at or before event `seq`."""
    at = bisect_right(timed, seq, key=_SEQ)
    return timed[at - 1] if at else None


def enclosing_rounds(round: LoopRound | None) -> Iterator[LoopRound | None]:
    """Yield the round, then its enclosing rounds, then None for the root scope."""
    while round is not None:
        yield round
        round = round.outer
    yield None
