"""Records the events that change an execution, and the external values that they read.

Call `Transition.touch` before changing an execution. If it is given a command or an event, that is recorded, and every
lookup in tables that executions share must go through `Transition.read_external`. Otherwise an image of the execution
is recorded after the command. That is always correct, but as large as the execution.

See docs/internals/adr/0054-recordings.md.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from node.coordinator.run.recordings.recorded_events import (
    IN_RECORD,
    CommandApplied,
    InheritedValues,
    JournaledReports,
    LookupKind,
    LookupResult,
    PlainStart,
    PriorRecord,
    RecordedEvent,
    RecordSnapshot,
    RulesChanged,
    SegmentDone,
)
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Effects
from node.coordinator.state.executions.execution import (
    PHASE_MASK,
    Attempt,
    Execution,
    Scope,
    SegmentPhase,
    encode_execution,
)
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import NEEDS_IMAGE
from node.coordinator.state.executions.scopes import times_migrated
from node.coordinator.state.old_levels import level_1
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.language.messages import SegmentResult

PendingImage = tuple[Execution, int, int, bool, InheritedValues | None]
"""An image to take when the current command ends.

The fields are the execution, its journal length and migration count at the time of the request, whether an event is in
progress that may make more lookups, and a fork's inherited values.
"""
PendingReport = tuple[Execution, int, SegmentResult, str | None, int]
"""A report that has not needed an event so far: (execution, segment, result, node, `held_us`)."""


class Recorder:
    """Adds the events of one batch to the recordings of its executions."""

    __slots__ = ("answers", "fx", "images", "now", "reporting", "state")

    def __init__(self, state: State, fx: Effects, now: float) -> None:
        self.state, self.fx, self.now = state, fx, now
        self.images: dict[int, PendingImage] = {}
        """The images to take at the end of the command, by recording."""
        self.reporting: PendingReport | None = None
        self.answers: dict[tuple[int, int, tuple[int, ...]], list[Any]] | None = None
        """The recorded results of `read_external` during a replay, by (lookup kind, segment, path)."""

    def record_cause(self, x: Execution, by: Command | RecordedEvent | None) -> None:
        """Record the command or event that is about to change an execution, or an image if there is none."""
        if by is None:
            self.request_image(x)
        else:
            self.record(
                x, by if isinstance(by, RecordedEvent) else CommandApplied(self.now, None, _without_keys(by))
            )

    def record(self, x: Execution, event: RecordedEvent) -> None:
        """Add an event to the recording of an execution that has one and has been touched."""
        if x.recording in self.images:
            return
        in_force = self.state.rules()
        if x.rules != in_force.mark:
            if x.rules == NEEDS_IMAGE:
                self._add_image(x, len(x.journal), None)
            else:
                x.rules = in_force.mark
                self._add(x, RulesChanged(self.now, None, in_force.rules))
        self._add(x, event)

    def record_report(self) -> None:
        """Record the current report as an event, because the journal will not describe it fully."""
        if self.reporting is not None:
            (x, segment, result, node, held_us), self.reporting = self.reporting, None
            details = result.live, result.state, result.timings, result.usage, node, held_us
            self.record(x, SegmentDone(self.now, None, segment, tuple(result.outputs), *details))

    def _add(self, x: Execution, event: RecordedEvent) -> None:
        if x.journaled_reports:
            self.fx.moves += ((x.recording, x.moves, JournaledReports(self.now, None, x.journaled_reports)),)
            x.moves, x.journaled_reports = x.moves + 1, 0
        self.fx.moves += ((x.recording, x.moves, event),)
        x.moves += 1

    def begin_recording(
        self, x: Execution, inherited: InheritedValues | None = None, *, is_plain: bool = False
    ) -> None:
        """Start recording a new execution, which has its number.

        `is_plain` means that it need not wait for admission.
        """
        if level_1.applies(self.state):
            return
        in_force = self.state.rules()
        x.recording, x.rules = x.number, in_force.mark
        if is_plain:
            x.moves = 1
            self.fx.moves += ((x.number, 0, PlainStart(self.now, None, in_force.rules)),)
        else:
            x.moves = x.journaled_reports = 0
            self.images[x.number] = x, 0, 0, False, inherited

    def record_lookup[A](
        self, kind: LookupKind, result: A, x: Execution, scope: Scope, attempt: Attempt
    ) -> A:
        """Record the result of a lookup that the caller made itself, as a fast path for lookups that every step makes.

        The lookup must change nothing that a replay computes. Call this only if there is a result or `answers` is set.
        """
        if result is None or not x.recording:
            return result
        if self.reporting is not None and self.reporting[0] is x:
            self.record_report()
        if x.recording in self.images and not self.images[x.recording][3]:
            return result
        at = -1
        while self.fx.moves[at][0] != x.recording:  # skip later events of its children
            at -= 1
        event: Any = self.fx.moves[at][2]
        event.taken = event.taken or []
        event.taken += (LookupResult(kind, attempt.segment, scope.path, result),)
        return result

    def request_image(self, x: Execution, *, is_within_event: bool = False) -> None:
        """Request an image of the execution at the end of the command.

        `is_within_event` means that a lookup must change an execution field which the current event does not read.
        """
        if x.recording and x.recording not in self.images:
            self.images[x.recording] = x, len(x.journal), times_migrated(x), is_within_event, None

    def take_images(self) -> None:
        """Record the requested images. Call this at the end of a command."""
        pending, self.images = self.images, {}
        for x, entries, migrations, _, inherited in pending.values():
            entries = entries if migrations == times_migrated(x) else 0  # a migration renumbers all entries
            self._add_image(x, entries, inherited)

    def _add_image(self, x: Execution, entries: int, inherited: InheritedValues | None) -> None:
        """Record the execution as it is now, without its first `entries` journal entries."""
        state = self.state
        x.rules = state.rules().mark
        image = replace(
            _without_stored_values(x, state.definitions[x.plan].program), journal=x.journal[entries:]
        )
        dead_letters = list(state.deadletters.of_execution(x.id))
        record = encode_execution(image)
        self._add(
            x, RecordSnapshot(self.now, None, state.rules().rules, record, entries, dead_letters, inherited)
        )

    def record_previous(self, x: Execution, *, is_migration: bool) -> None:
        """Record the execution's current record. Call this before changing data that the recording refers to."""
        if not x.recording:
            return
        definition = self.state.definitions[x.plan]
        if is_migration:
            record = encode_execution(replace(x, journal=[], scopes=None, attempts={}))
            self._add(x, PriorRecord(self.now, None, record, encode(definition.plan), definition.payload))
        else:
            record = encode_execution(
                replace(_without_stored_values(x, definition.program), journal=[], kept=None)
            )
            self._add(x, PriorRecord(self.now, None, record))


def _without_keys(command: Any) -> Any:
    """Remove key seeds and subject digests from a report, because they must not outlive the erasure of their row.

    Only external lookups use them.
    """
    result = getattr(command, "result", None)
    if result is None or (result.marked is None and (result.wait is None or result.wait.key is None)):
        return command
    wait = result.wait and replace(result.wait, key=None)
    return replace(command, result=replace(result, marked=None, wait=wait))


def _without_stored_values(x: Execution, program: Program) -> Execution:
    """Return a shallow copy without the values that the execution's record retains."""
    outputs = dict(x.outputs)
    for segment in program.segments:
        if segment.scope == 0 and x.phases[program.local[segment.index]] & PHASE_MASK == SegmentPhase.DONE:
            outputs.update({step: IN_RECORD for step in segment.steps if step in outputs})
    return replace(x, outputs=outputs, context=x.context and IN_RECORD)
