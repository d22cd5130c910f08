"""What an execution had from which event on: its rounds, their results, edited inputs, what steps have set. Pure.

One move makes several events, and an execution keeps nothing of a round that has ended: here each thing has its own
event, and stays. No value is opened, so a ledger is kept for as long as its timeline is, whoever asks.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import Final, NamedTuple, TypeVar

from node.coordinator.replay.responses import RoundStatus
from node.coordinator.replay.timeline import TimelineResult
from node.language.messages import SegmentResult, Task

Path = tuple[int, ...]
T = TypeVar("T", bound=tuple[object, ...])

_SEQ: Final = itemgetter(0)


class LoopRound:
    """One run of a loop's body, or a reminder. A round that is run anew is another one, under the same path."""

    __slots__ = ("began", "discarded_at", "item", "loop", "outer", "path", "statuses", "turn")

    def __init__(
        self, loop: str, path: Path, outer: LoopRound | None, item: bytes | None, *, began: int, turn: int
    ) -> None:
        self.loop = loop
        self.path = path
        self.outer = outer
        self.item = item
        """`{item, index, outer}`, encoded. None: it was brought from another execution when it had ended."""
        self.began = began
        self.turn = turn
        self.discarded_at = 0
        """The event from which it counts no more; 0: none."""
        self.statuses: list[tuple[int, RoundStatus]] = [(began, "running")]

    def exists_at(self, seq: int) -> bool:
        """Has it begun, and does it still count?"""
        exists = self.began <= seq and not 0 < self.discarded_at <= seq
        return exists and (self.outer is None or self.outer.exists_at(seq))

    def status(self, seq: int) -> RoundStatus:
        """At an event at which it is there."""
        return (latest(self.statuses, seq) or self.statuses[0])[1]


class InputEdit(NamedTuple):
    """From event `seq` on a step gets `value` in the place of the result of `source`, or of ITEM; b"": no longer."""

    seq: int
    source: str
    value: bytes


class SharedStateWrite(NamedTuple):
    """A step of type `type` has changed what steps share, and its result tells how. Without a result: the execution
    began with the shared state `brought`."""

    before: SharedStateWrite | None
    result: TimelineResult | None
    type: str = ""
    inherited: bytes = b""


class RecordedStepRun(NamedTuple):
    """A step has begun in a task that has reported. `shared`: the last write that it has seen."""

    seq: int
    turn: int
    task: Task
    result: SegmentResult
    edit: InputEdit | None
    shared: SharedStateWrite | None


Key = tuple[LoopRound | None, str]
"""A step in a round; None is the root."""


class ExecutionLedger:
    """Filled by `booking.py`. Each list is in the order of its events, which are the first field of what it has."""

    def __init__(self) -> None:
        self.rounds: list[LoopRound] = []
        self.by_path: dict[Path, list[LoopRound]] = defaultdict(list)
        self.results: dict[Key, list[TimelineResult]] = defaultdict(list)
        """One without a value says that the one before is gone."""
        self.results_by_event: dict[int, list[tuple[LoopRound | None, TimelineResult]]] = defaultdict(list)
        """The same by event."""
        self.runs: dict[Key, list[RecordedStepRun]] = defaultdict(list)
        self.edits: dict[Key, list[InputEdit]] = defaultdict(list)
        self.children: dict[Key, list[tuple[int, str]]] = defaultdict(list)
        self.writes: list[tuple[int, SharedStateWrite | None]] = []
        """The last write that counts: those of a failed attempt do until the next one is scheduled."""

    def round(self, loop: str, path: Path, seq: int) -> LoopRound | None:
        """Of this loop, if it is there at that event."""
        for each in reversed(self.by_path.get(path, ())):
            if each.loop == loop and each.exists_at(seq):
                return each
        return None

    def result(self, round: LoopRound | None, step: str, seq: int) -> TimelineResult | None:
        """Of a step of this very round."""
        found = latest(self.results.get((round, step), ()), seq)
        return found if found is not None and found.value else None

    def run(self, round: LoopRound | None, step: str, seq: int) -> RecordedStepRun | None:
        """The last one."""
        return latest(self.runs.get((round, step), ()), seq)

    def edit(self, round: LoopRound | None, step: str, seq: int) -> InputEdit | None:
        """That which the step gets, or has got."""
        found = latest(self.edits.get((round, step), ()), seq)
        return found if found is not None and found.value else None

    def child(self, step: str, path: Path, seq: int) -> str | None:
        """The execution that the step has started last."""
        for round in self.by_path.get(path, ()) if path else (None,):
            found = latest(self.children.get((round, step), ()), seq)
            if found is not None and (round is None or round.exists_at(seq)):
                return found[1]
        return None

    def write(self, seq: int) -> SharedStateWrite | None:
        """The last that counts."""
        found = latest(self.writes, seq)
        return None if found is None else found[1]


def latest(timed: Sequence[T], seq: int) -> T | None:
    """The last of them that is there at this event."""
    at = bisect_right(timed, seq, key=_SEQ)
    return timed[at - 1] if at else None


def enclosing_rounds(round: LoopRound | None) -> Iterator[LoopRound | None]:
    """A round, those around it, and the root."""
    while round is not None:
        yield round
        round = round.outer
    yield None
