"""Derives the retry state of an execution that started below feature level 20 from its journal.

This happens once, just before anything in the execution runs again. Where the journal does not say enough, the loop
concerned is marked as lost, so that it is refused instead of repeating writes.

The journal also gives the retained keys of writes that failed below feature level 21.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from node.coordinator.run.lifecycle.loop_summaries import PROGRESS
from node.coordinator.run.retries.in_doubt_writes import key_suffix
from node.coordinator.run.retries.loop_progress import is_loop
from node.coordinator.run.retries.retry_tracking import Path, mark_lost, retry_state_of
from node.coordinator.run.retries.write_errors import (
    UNKNOWN_OUTCOME,
    is_undeclared_failure,
    may_have_taken_effect,
)
from node.coordinator.state.executions.execution import (
    PHASE_MASK,
    Execution,
    Scope,
    SegmentPhase,
    Stage,
    decode_execution,
    encode_execution,
)
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import (
    ChildLink,
    InDoubtWrite,
    RetainedKey,
    RetryState,
    place_key,
)
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State
from node.schema.feature_levels import LEVEL_0_24

Place = tuple[int, Path]  # (segment, loop path)


@dataclass(slots=True)
class _Write:
    """The keys of one write, as the rules below feature level 20 chose them."""

    retained_suffix: str | None = None
    redrives: int = 0
    was_in_doubt: bool = False  # by those rules
    in_doubt_suffix: str | None = None  # of the last attempt that may have taken effect, by today's rule
    undeclared_suffix: str | None = None  # of the last attempt that failed without declaring `no_effect`


class _Journal:
    """The facts that a journal holds about the steps that have not finished."""

    def __init__(self, x: Execution, program: Program) -> None:
        self._program = program
        self._generation = 0
        self.writes: dict[Place, _Write] = {}
        self.children: dict[Place, str] = {}
        self.finished: set[Place] = set()
        self.loops_with_effects: dict[Place, None] = {}  # a step with an effect has finished inside them
        self.summarized_loops: dict[Place, None] = {}  # the journal omits most entries of their iterations
        for entry in x.journal:
            if entry.kind == EntryKind.OPERATION:
                self._read_operation(entry)
            elif entry.segment >= 0 and program.has_effects[entry.segment]:
                self._read(entry, (entry.segment, entry.path))

    def _read_operation(self, entry: JournalEntry) -> None:
        about, ids = operation_of(entry), self._program.plan.step_ids
        if about["event"] == "execution_retried":
            self._generation = about["generation"]
        elif about["event"] in ("step_skipped", PROGRESS) and about["step"] in ids:
            place = self._program.segment_of(ids.index(about["step"])), entry.path
            if about["event"] == PROGRESS:
                self.summarized_loops[place] = None
            else:
                self._finish(place)

    def _read(self, entry: JournalEntry, place: Place) -> None:
        if entry.kind in (EntryKind.DONE, EntryKind.RESOLVED):
            self._finish(place)
        elif entry.kind == EntryKind.WAITING and entry.text and entry.text.startswith("child "):
            self.children[place] = entry.text.removeprefix("child ")
        elif self._program.writes[entry.segment]:
            self._read_attempt(entry, self.writes.setdefault(place, _Write()))
        elif entry.kind == EntryKind.FAILED and self._program.segments[entry.segment].error_edges:
            self.finished.add(place)

    def _read_attempt(self, entry: JournalEntry, write: _Write) -> None:
        if entry.kind == EntryKind.REDRIVEN:
            write.redrives = abs(int(entry.number))
            if entry.number < 0:  # The input was edited.
                write.undeclared_suffix = None
        if entry.kind not in (EntryKind.ATTEMPT_FAILED, EntryKind.DEAD, EntryKind.FAILED, EntryKind.STOPPED):
            return
        suffix = write.retained_suffix
        if suffix is None:
            suffix = f":g{self._generation}" if self._generation else ""
        suffix += f":r{write.redrives}" if write.redrives else ""
        if entry.error is not None:
            write.was_in_doubt = level_19.leaves_doubt(write.was_in_doubt, entry.error, UNKNOWN_OUTCOME)
            if may_have_taken_effect(entry.error, self._program.last_steps[entry.segment]):
                write.in_doubt_suffix = suffix
            elif is_undeclared_failure(entry.error, self._program.last_steps[entry.segment]):
                write.undeclared_suffix = suffix
        if entry.kind in (EntryKind.FAILED, EntryKind.STOPPED):
            was_between_attempts = entry.error is None and entry.attempt > 1
            write.was_in_doubt = write.was_in_doubt or was_between_attempts
            write.retained_suffix, write.redrives = suffix if write.was_in_doubt else None, 0

    def _finish(self, place: Place) -> None:
        self.writes.pop(place, None)
        self.children.pop(place, None)
        self.finished.add(place)
        if self._program.has_effects[place[0]]:
            self.loops_with_effects.update(dict.fromkeys(_enclosing_loops(self._program, place)))


def with_retry_state(state: State, x: Execution, program: Program) -> Execution:
    """Return `x`, or a copy with derived retry state if `x` has none. Readers use this, because it changes nothing."""
    if (not x.has_retry_state and not level_19.applies(state)) or _unrecorded_keys(state, x, program):
        x = decode_execution(encode_execution(x))
        derive_retry_state(state, x, program)
        derive_retained_keys(state, x, program)
    return x


def derive_retained_keys(state: State, x: Execution, program: Program) -> None:
    """Retain the keys of the writes that failed below feature level 21 without declaring `no_effect`."""
    if keys := _unrecorded_keys(state, x, program):
        retry_state_of(x).retained_keys.update(keys)


def _unrecorded_keys(state: State, x: Execution, program: Program) -> dict[str, RetainedKey]:
    if state.level < LEVEL_0_24 or not any(entry.error and entry.error.type for entry in x.journal):
        return {}
    journal, known = _Journal(x, program), x.retry_state or RetryState()
    found = {}
    for (segment, path), write in journal.writes.items():
        step = program.last_steps[segment]
        if (
            write.undeclared_suffix is not None
            and place_key(step, path) not in known.retained_keys
            and not program.segments[segment].error_edges
            and not (path and known.loop_edits)  # The key may belong to an item of the earlier input.
            and journal.finished.isdisjoint(_enclosing_loops(program, (segment, path)))
        ):
            found[place_key(step, path)] = RetainedKey(step, path, write.undeclared_suffix)
    return found


def derive_retry_state(state: State, x: Execution, program: Program) -> None:
    """Give `x` its retry state if it started at an earlier feature level. Existing entries are retained."""
    if x.has_retry_state or level_19.applies(state):
        return
    x.has_retry_state = True
    journal = _Journal(x, program)
    suffixes = {place: write.in_doubt_suffix for place, write in journal.writes.items()}
    with_progress: set[Place] = set()
    for scope in _stored_scopes(x):
        for segment, suffix in (scope.doubts or {}).items():
            is_open = scope.phases[program.local[segment]] & PHASE_MASK != SegmentPhase.DONE
            if is_open and program.writes[segment] and (segment, scope.path) not in suffixes:
                suffixes[segment, scope.path] = suffix
        for segment, progress in (scope.kept or {}).items():
            (with_progress if progress.outcome is None else journal.finished).add((segment, scope.path))
        for segment, attempt in scope.attempts.items():
            if attempt.loop is not None or attempt.resume is not None:
                with_progress.add((segment, scope.path))
            if attempt.stage == Stage.CHILD and attempt.name is not None:
                journal.children[segment, scope.path] = attempt.name
            if program.writes[segment] and (
                attempt.is_unsure or suffixes.get((segment, scope.path)) is not None
            ):
                attempt.is_unsure = True
                if suffixes.get((segment, scope.path)) is None or attempt.stage == Stage.ACTIVE:
                    suffixes[segment, scope.path] = key_suffix(x, program, scope, attempt)
    for (segment, path), in_doubt_suffix in suffixes.items():
        if in_doubt_suffix is not None:
            step = program.last_steps[segment]
            retry_state_of(x).in_doubt.setdefault(
                place_key(step, path), InDoubtWrite(step, path, in_doubt_suffix)
            )
    for (segment, path), child_id in journal.children.items():
        step = program.first_steps[segment]
        retry_state_of(x).children.setdefault(place_key(step, path), ChildLink(step, path, child_id))
    lost = [place for place in journal.loops_with_effects if place not in with_progress]
    is_truncated = len(x.journal) >= state.limits.journal_max // 2
    lost += [place for place in journal.summarized_loops if _is_undocumented(program, place[0], is_truncated)]
    for place in lost:
        if is_loop(program, place[0]) and journal.finished.isdisjoint(
            (place, *_enclosing_loops(program, place))
        ):
            mark_lost(x, program.first_steps[place[0]], place[1])


def has_lost_shared_state(x: Execution, program: Program) -> bool:
    """Return whether `x` was cancelled below feature level 20, which dropped the variables that its steps had set."""
    if x.status != "cancelled" or x.has_retry_state or x.shared is not None:
        return False
    return any(
        segment.shared_state and x.phases[program.local[segment.index]] & PHASE_MASK == SegmentPhase.DONE
        for segment in program.segments
        if not segment.scope
    )


def _is_undocumented(program: Program, loop: int, is_truncated: bool) -> bool:
    """A summarized loop records no children and no rounds, and no failures once the journal is half full."""
    body = program.segments[loop].body
    inside = [each for each in program.bodies[body].segments if program.has_effects[each]] if body else []
    return any(is_truncated or not program.writes[each] for each in inside)


def _enclosing_loops(program: Program, place: Place) -> Iterator[Place]:
    segment, path = place
    while path and program.scope_of[segment]:
        segment, path = program.loop_of[program.scope_of[segment]], path[:-1]
        yield segment, path


def _stored_scopes(x: Execution) -> Iterator[Scope]:
    """Yield the root, the running iterations, and the iterations that are stored for a retry."""
    scopes = list(scopes_of(x))
    while scopes:
        scope = scopes.pop()
        yield scope
        for loop in (*(scope.kept or {}).values(), *[each.loop for each in scope.attempts.values()]):
            if loop is not None and loop.begun:
                scopes += loop.begun.values()
