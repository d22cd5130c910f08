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

from node.coordinator.replay.answers import RoundStatus
from node.coordinator.replay.timeline import Result
from workflow.messages import SegmentResult, Task

Path = tuple[int, ...]
T = TypeVar("T", bound=tuple[object, ...])

_SEQ: Final = itemgetter(0)


class Round:
    """One run of a loop's body, or a reminder. A round that is run anew is another one, under the same path."""

    __slots__ = ("began", "gone", "item", "loop", "outer", "path", "statuses", "turn")

    def __init__(
        self, loop: str, path: Path, outer: Round | None, item: bytes | None, *, began: int, turn: int
    ) -> None:
        self.loop = loop
        self.path = path
        self.outer = outer
        self.item = item
        """`{item, index, outer}`, encoded. None: it was brought from another execution when it had ended."""
        self.began = began
        self.turn = turn
        self.gone = 0
        """The event from which it counts no more; 0: none."""
        self.statuses: list[tuple[int, RoundStatus]] = [(began, "running")]

    def is_there(self, seq: int) -> bool:
        """Has it begun, and does it still count?"""
        is_there = self.began <= seq and not 0 < self.gone <= seq
        return is_there and (self.outer is None or self.outer.is_there(seq))

    def status(self, seq: int) -> RoundStatus:
        """At an event at which it is there."""
        return (latest(self.statuses, seq) or self.statuses[0])[1]


class Edit(NamedTuple):
    """From event `seq` on a step gets `value` in the place of the result of `source`, or of ITEM; b"": no longer."""

    seq: int
    source: str
    value: bytes


class Write(NamedTuple):
    """A step of type `type` has changed what steps share, and its result tells how. Without a result: the execution
    began with the shared state `brought`."""

    before: Write | None
    result: Result | None
    type: str = ""
    brought: bytes = b""


class Run(NamedTuple):
    """A step has begun in a task that has reported. `shared`: the last write that it has seen."""

    seq: int
    turn: int
    task: Task
    result: SegmentResult
    edit: Edit | None
    shared: Write | None


Key = tuple[Round | None, str]
"""A step in a round; None is the root."""


class Ledger:
    """Filled by `booking.py`. Each list is in the order of its events, which are the first field of what it has."""

    def __init__(self) -> None:
        self.rounds: list[Round] = []
        self.by_path: dict[Path, list[Round]] = defaultdict(list)
        self.results: dict[Key, list[Result]] = defaultdict(list)
        """One without a value says that the one before is gone."""
        self.news: dict[int, list[tuple[Round | None, Result]]] = defaultdict(list)
        """The same by event."""
        self.runs: dict[Key, list[Run]] = defaultdict(list)
        self.edits: dict[Key, list[Edit]] = defaultdict(list)
        self.children: dict[Key, list[tuple[int, str]]] = defaultdict(list)
        self.writes: list[tuple[int, Write | None]] = []
        """The last write that counts: those of a failed attempt do until the next one is scheduled."""

    def round(self, loop: str, path: Path, seq: int) -> Round | None:
        """Of this loop, if it is there at that event."""
        for each in reversed(self.by_path.get(path, ())):
            if each.loop == loop and each.is_there(seq):
                return each
        return None

    def result(self, round: Round | None, step: str, seq: int) -> Result | None:
        """Of a step of this very round."""
        found = latest(self.results.get((round, step), ()), seq)
        return found if found is not None and found.value else None

    def run(self, round: Round | None, step: str, seq: int) -> Run | None:
        """The last one."""
        return latest(self.runs.get((round, step), ()), seq)

    def edit(self, round: Round | None, step: str, seq: int) -> Edit | None:
        """That which the step gets, or has got."""
        found = latest(self.edits.get((round, step), ()), seq)
        return found if found is not None and found.value else None

    def child(self, step: str, path: Path, seq: int) -> str | None:
        """The execution that the step has started last."""
        for round in self.by_path.get(path, ()) if path else (None,):
            found = latest(self.children.get((round, step), ()), seq)
            if found is not None and (round is None or round.is_there(seq)):
                return found[1]
        return None

    def write(self, seq: int) -> Write | None:
        """The last that counts."""
        found = latest(self.writes, seq)
        return None if found is None else found[1]


def latest(timed: Sequence[T], seq: int) -> T | None:
    """The last of them that is there at this event."""
    at = bisect_right(timed, seq, key=_SEQ)
    return timed[at - 1] if at else None


def outwards(round: Round | None) -> Iterator[Round | None]:
    """A round, those around it, and the root."""
    while round is not None:
        yield round
        round = round.outer
    yield None
