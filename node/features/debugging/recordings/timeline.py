"""Plays back an execution, indexes the events and results of each move, and restores the state after any move.

Playback is pure, and is verified against the stored history: each move must produce the stored entries. The first move
that does not ends the timeline.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from node.coordinator.engine import ExecutionEvent
from node.coordinator.run.recordings.recorded_events import JournaledReports, PriorRecord, RecordSnapshot
from node.coordinator.state.executions.execution import Execution, SegmentPhase, decode_execution
from node.coordinator.state.executions.journal import JournalEntry, JournalExpander, expand, steps_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of, times_migrated
from node.coordinator.state.state import StoredDefinition, decode_control
from node.features.debugging.recordings.player import (
    AcceptedReport,
    ClosedSegment,
    MoveBase,
    MoveObservations,
    PlayerCheckpoint,
    RecordingPlayer,
    ScopeChange,
    fill_omitted_values,
    reconstruct_report,
)
from node.features.debugging.recordings.source import AnyMove, RecordingSource, decode_moves
from node.language.messages import ControlPlan

_CHECKPOINT_MOVES_MIN: Final = 128
_CHECKPOINT_BYTES_PER_MOVE: Final = 1024
"""The checkpoint memory budget per move. Large executions therefore have fewer checkpoints."""
_OUTCOMES: Final = frozenset(
    {"step_completed", "step_failed", "attempt_failed", "step_dead_lettered", "dead_letter_resolved"}
)

ResultKind = Literal["ran", "failed", "caught", "given", "kept"]
"""How a step got its result.

- `ran`: its task succeeded.
- `failed`: it ran in a task that failed.
- `caught`: the value is a failure that an error port handles.
- `given`: a user supplied the value.
- `kept`: a fork, retry or migration carried it over.
"""


class TimelineTurn(NamedTuple):
    """One applied move. It produced the events `first` to `last`, or none if `first > last`."""

    move: AnyMove
    base: MoveBase  # steps and segments are numbered as in its definition
    first: int
    last: int
    entries: int  # journal length after the move
    ran: AcceptedReport | None
    closed: list[ClosedSegment]
    scope_changes: list[ScopeChange]


class TimelineResult(NamedTuple):
    """A step's value from event `seq` on. If the history has no event for it, `seq` is the next event."""

    seq: int
    turn: int
    step: str
    path: tuple[int, ...]
    value: bytes
    how: ResultKind


class Timeline:
    """The turns and results of one execution. They are valid only after `advance` has returned True."""

    def __init__(self, source: RecordingSource) -> None:
        self.record = decode_execution(source.record)
        self.definition = _definition(source.control, source.payload)
        self.events: list[ExecutionEvent] = []
        """The complete stored history. Event `seq` is at index `seq - 1`."""
        self.entry_ends: list[int] = []
        """The number of the last event up to and including each journal entry."""
        expansion = JournalExpander(self.definition.plan)
        for entry in self.record.journal:
            expansion.entries_read = 0
            self.events += expansion.feed((entry,))
            self.entry_ends.append(len(self.events))
        self.turns: list[TimelineTurn] = []
        self.results: list[TimelineResult] = []
        """The step results, in turn order."""
        self.exact_until: int | None = None
        """The first event at which playback differs from the stored history."""
        moves = decode_moves(source.parts, self.record.moves)
        self._is_whole = len(moves) == self.record.moves > 0
        self._moves = _expand_counted_moves(
            [*moves, JournaledReports(0.0, None, self.record.journaled_reports)] if self._is_whole else moves
        )
        self._bases = _bases(self._moves, MoveBase(self.record, self.definition), is_whole=self._is_whole)
        self._player = RecordingPlayer()
        self._at = -1  # the last turn that the player applied, or -1
        self._checkpoints: list[tuple[int, PlayerCheckpoint]] = []
        self._known: dict[tuple[str, tuple[int, ...]], bytes] = {}

    @property
    def last(self) -> int:
        """The last event that can be shown, or 0 if there is none."""
        return self.turns[-1].last if self.turns else 0

    def advance(self, moves_max: int) -> bool:
        """Play up to `moves_max` more moves. Return True when no more can be played."""
        for _ in range(moves_max):
            if len(self.turns) == len(self._bases):
                break
            if not self._play_next():
                del self._bases[len(self.turns) :]
                self._at = -1
        if len(self.turns) < len(self._bases):
            return False
        if (
            self.exact_until is None
            and self._is_whole
            and len(self.turns) == len(self._moves)
            and self.last < len(self.events)
        ):
            self.exact_until = self.last + 1
        return True

    def turn_of(self, seq: int) -> int:
        """Return the index of the turn that produced event `seq`, which must be between 1 and `last`."""
        return bisect_left(self.turns, seq, key=lambda turn: turn.last)

    def decisive_event(self, number: int) -> int:
        """Return the event from which a turn counts as complete. The run rule derives the turn's later events."""
        turn = self.turns[number]
        for event in reversed(self.events[turn.first - 1 : turn.last]):
            if (
                event.type in _OUTCOMES
                or event.detail.get("given") is True
                or (number, event.type) == (0, "step_waiting")
            ):
                return event.seq
        return turn.first

    def turn_completed_at(self, seq: int) -> int:
        """Return the last turn that is complete at event `seq`, or else the first turn."""
        number = self.turn_of(seq)
        return number if seq >= self.decisive_event(number) else max(number - 1, 0)

    def settled_after(self, turn: int) -> int:
        """Return the last turn that follows `turn` at the same time without producing an event.

        For example, a step requests a slot in one turn and receives it in the next.
        """
        at = self.turns[turn].move.at
        for later in range(turn + 1, len(self.turns)):
            following = self.turns[later]
            if following.first <= following.last or following.move.at != at or following.ran is not None:
                break
            turn = later
        return turn

    def after(self, turn: int) -> Execution:
        """Return the execution after a turn. The result is read-only, and valid only until the next call."""
        index, checkpoint = self._checkpoints[
            bisect_right(self._checkpoints, turn, key=lambda each: each[0]) - 1
        ]
        if not index <= self._at <= turn:
            self._player = RecordingPlayer()
            self._player.resume(checkpoint, self.turns[index].base)
            self._at = index
        while self._at < turn:
            self._at += 1
            self._player.play(self.turns[self._at].move, self.turns[self._at].base)
        return self._player.x

    def _play_next(self) -> bool:
        number = len(self.turns)
        move, base = self._moves[number], self._bases[number]
        before, first = (self.turns[-1].entries if self.turns else 0), self.last + 1
        try:
            if isinstance(move, JournaledReports):
                move = reconstruct_report(self._player.x, self.record.journal[before], base)
            observed = self._player.play(move, base)
        except MemoryError:
            raise  # not a sign of divergence
        except Exception:  # a changed run rule can fail in any way
            self.exact_until = first
            return False
        journal = self._player.x.journal
        self.exact_until = self.first_divergent_event(journal, before, base.definition.plan)
        if self.exact_until is not None:
            return False
        last = self.entry_ends[len(journal) - 1]
        self.turns.append(
            TimelineTurn(
                move, base, first, last, len(journal), observed.ran, observed.closed, observed.scope_changes
            )
        )
        self._at = number
        self._note_results(observed, base.definition.program)
        if self._checkpoints:
            index, checkpoint = self._checkpoints[-1]
            if number - index < max(
                _CHECKPOINT_MOVES_MIN, len(checkpoint.record) // _CHECKPOINT_BYTES_PER_MOVE
            ):
                return True
        self._checkpoints.append((number, self._player.checkpoint()))
        return True

    def first_divergent_event(self, journal: list[JournalEntry], since: int, plan: ControlPlan) -> int | None:
        """Return the first event at which `journal` differs from the history, comparing from entry `since`."""
        stored = self.record.journal
        for at in range(since, len(journal)):
            if at >= len(stored):
                return len(self.events) + 1
            made, stored_entry = journal[at], stored[at]
            if made == stored_entry:
                continue
            if stored_entry.steps is not None and stored_entry == replace(
                made, segment=stored_entry.segment, steps=steps_of(made, plan)
            ):
                continue  # a later migration renumbered it
            before = self.entry_ends[at - 1] if at else 0
            stored_events = self.events[before : self.entry_ends[at]]
            for ours, theirs in zip(expand((made,), plan), stored_events, strict=False):
                if replace(ours, seq=theirs.seq) != theirs:
                    return theirs.seq
            return before + 1
        return None

    def _note_results(self, observed: MoveObservations, program: Program) -> None:
        number, turn = len(self.turns) - 1, self.turns[-1]
        found: dict[tuple[int, tuple[int, ...]], tuple[bytes, ResultKind]] = {}
        ran = observed.ran
        if ran is not None:
            how: ResultKind = "ran" if ran.result.error is None else "failed"
            skipped = ran.task.stops.skipped if ran.task.stops is not None else ()
            for step in program.segments[ran.task.segment].steps:
                if ran.result.outputs.get(step):
                    found[step, ran.task.path] = ran.result.outputs[step], "given" if step in skipped else how
        for closed in observed.closed:
            for step, value in closed.outputs.items() if closed.phase == SegmentPhase.DONE else ():
                place = step, closed.path
                if place in found and found[place][0] == value:
                    found[place] = value, "given" if found[place][1] == "given" else "ran"
                elif step == program.segments[closed.segment].steps[-1]:
                    found[place] = value, "given" if closed.by_default else "caught"
        ids = program.plan.step_ids
        if isinstance(turn.move, RecordSnapshot):
            for scope in scopes_of(self._player.x):
                for step, value in scope.outputs.items():
                    is_copy = (
                        scope.body in program.handlers
                        and program.scope_of[program.segment_of(step)] != scope.body
                    )
                    if not is_copy and self._known.get((ids[step], scope.path)) != value:
                        found[step, scope.path] = value, "kept"
            numbers = {id: step for step, id in enumerate(ids)} if turn.move.inherited else {}
            for each in turn.move.inherited.settled if turn.move.inherited else ():
                if each.value is not None and each.path:
                    found[numbers[each.step], each.path] = each.value, "kept"
        event_by_step = {
            (event.step, event.path): event.seq
            for event in (self.events[turn.first - 1 : turn.last] if found else ())
            if event.type in ("step_completed", "step_failed", "step_skipped", "dead_letter_resolved")
        }
        for (step, path), (value, how) in found.items():
            self._known[ids[step], path] = value
            self.results.append(
                TimelineResult(
                    event_by_step.get((ids[step], path), turn.first), number, ids[step], path, value, how
                )
            )


def _definition(control: bytes, payload: bytes) -> StoredDefinition:
    plan = decode_control(control)
    return StoredDefinition(payload, plan, Program(plan))


def _expand_counted_moves(moves: list[AnyMove]) -> list[AnyMove]:
    """Repeat each move once for every turn that it represents."""
    return [move for move in moves for _ in range(move.count if isinstance(move, JournaledReports) else 1)]


def _bases(moves: list[AnyMove], last: MoveBase, *, is_whole: bool) -> list[MoveBase]:
    """Return the base of each move. The list is shorter if the recording ended early and the base changed later."""
    befores = [decode_execution(move.record) if isinstance(move, PriorRecord) else None for move in moves]
    base: MoveBase | None = last
    if not is_whole:
        migrations = sum([isinstance(move, PriorRecord) and move.control != b"" for move in moves])
        if migrations < times_migrated(last.record) - _initial_migration_count(moves):
            base = None
    bases: list[MoveBase] = []
    for move, before in zip(reversed(moves), reversed(befores), strict=True):
        if isinstance(move, PriorRecord) and before is not None:
            if move.control:
                base = MoveBase(before, _definition(move.control, move.payload))
            elif base is not None:
                base = MoveBase(fill_omitted_values(before, base.record), base.definition)
        if base is not None:
            bases.append(base)
    return bases[::-1]


def _initial_migration_count(moves: list[AnyMove]) -> int:
    """Return the migration count at the start of the recording. A fork can inherit a nonzero count."""
    return (
        times_migrated(decode_execution(moves[0].record))
        if moves and isinstance(moves[0], RecordSnapshot)
        else 0
    )
