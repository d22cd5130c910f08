"""Records the events that change an execution, and the external values that they read.

Call `touch` before changing an execution. If it is given a command or an event, that is recorded, and every lookup in
tables that executions share must go through `read_external`. Otherwise an image of the execution is recorded after the
command. That is always correct, but as large as the execution.

See docs/internals/adr/0054-recordings.md.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

from msgspec.structs import replace

from node.coordinator.run.recordings.recorded_events import (
    IN_RECORD,
    LATER,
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
from node.coordinator.state.executions.active_time import update_stopwatch
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import (
    PHASE_MASK,
    Attempt,
    Execution,
    Scope,
    SegmentPhase,
    encode_execution,
    times_migrated,
)
from node.coordinator.state.tables import encode
from node.feature_levels import RECORDING_LEVEL
from node.language.messages import SegmentResult

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

A = TypeVar("A")
More = TypeVarTuple("More")


PendingImage = tuple[Execution, int, int, bool, InheritedValues | None]
"""An image to take when the current command ends.

The fields are the execution, its journal length and migration count at the time of the request, whether an event is in
progress that may make more lookups, and a fork's inherited values.
"""
PendingReport = tuple[Execution, int, SegmentResult, str | None, int]
"""A report that has not needed an event so far: (execution, segment, result, node, `held_us`)."""


def touch(t: Transition, x: Execution, by: Command | RecordedEvent | None = None) -> None:
    """Mark an execution as changed, and record the cause `by`. Call this before changing anything in it."""
    state = t.state
    state.before_change(x)
    t.fx.touched.append(x)
    t.watch_slots(x)
    if x.stopwatch is not None:
        update_stopwatch(x, t.now)
    if by is LATER or not x.recording:
        return
    if by is None:
        request_image(t, x)
    else:
        record(t, x, by if isinstance(by, RecordedEvent) else CommandApplied(t.now, None, _without_keys(by)))


def record(t: Transition, x: Execution, event: RecordedEvent) -> None:
    """Add an event to the recording of an execution that has one and has been touched."""
    if x.recording in t.images:
        return
    in_force = t.state.rules()
    if x.rules != in_force.mark:
        x.rules = in_force.mark
        _add(t, x, RulesChanged(t.now, None, in_force.rules))
    _add(t, x, event)


def record_report(t: Transition) -> None:
    """Record the current report as an event, because the journal will not describe it fully."""
    if t.reporting is not None:
        (x, segment, result, node, held_us), t.reporting = t.reporting, None
        details = result.live, result.state, result.timings, result.usage, node, held_us
        record(t, x, SegmentDone(t.now, None, segment, tuple(result.outputs), *details))


def _without_keys(command: Any) -> Any:
    """Remove key seeds and subject digests from a report, because they must not outlive the erasure of their row.

    Only external lookups use them.
    """
    result = getattr(command, "result", None)
    if result is None or (result.marked is None and (result.wait is None or result.wait.key is None)):
        return command
    wait = result.wait and replace(result.wait, key=None)
    return replace(command, result=replace(result, marked=None, wait=wait))


def _add(t: Transition, x: Execution, event: RecordedEvent) -> None:
    if x.told:
        t.fx.moves += ((x.recording, x.moves, JournaledReports(t.now, None, x.told)),)
        x.moves, x.told = x.moves + 1, 0
    t.fx.moves += ((x.recording, x.moves, event),)
    x.moves += 1


def begin_recording(
    t: Transition, x: Execution, inherited: InheritedValues | None = None, *, is_plain: bool = False
) -> None:
    """Start recording a new execution, which has its number. `is_plain` means that it need not wait for admission."""
    if t.state.level < RECORDING_LEVEL:
        return
    in_force = t.state.rules()
    x.recording, x.rules = x.number, in_force.mark
    if is_plain:
        x.moves = 1
        t.fx.moves += ((x.number, 0, PlainStart(t.now, None, in_force.rules)),)
    else:
        x.moves = x.told = 0
        t.images[x.number] = x, 0, 0, False, inherited


def read_external(
    t: Transition,
    kind: LookupKind,
    lookup: Callable[[Transition, Execution, Scope, Attempt, *More], A],
    x: Execution,
    scope: Scope,
    attempt: Attempt,
    *more: *More,
) -> A:
    """Look up state outside the execution, and record the result. An event must not access such state in any other way.

    `lookup` may change shared tables, but not `x`. It returns a plain value, or None in the default case. A replay
    reads the recorded result instead of calling it.
    """
    return t.record_lookup(kind, lookup(t, x, scope, attempt, *more), x, scope, attempt)


def record_lookup(
    t: Transition, kind: LookupKind, result: A, x: Execution, scope: Scope, attempt: Attempt
) -> A:
    """Record the result of a lookup that the caller made itself, as a fast path for lookups that every step makes.

    The lookup must change nothing that a replay computes. Call this only if there is a result or `t.answers` is set.
    """
    if result is None or not x.recording:
        return result
    if t.reporting is not None and t.reporting[0] is x:
        record_report(t)
    if x.recording in t.images and not t.images[x.recording][3]:
        return result
    at = -1
    while t.fx.moves[at][0] != x.recording:  # skip later events of its children
        at -= 1
    event: Any = t.fx.moves[at][2]
    event.taken = event.taken or []
    event.taken += (LookupResult(kind, attempt.segment, scope.path, result),)
    return result


def request_image(t: Transition, x: Execution, *, is_within_event: bool = False) -> None:
    """Request an image of the execution at the end of the command.

    `is_within_event` means that a lookup must change a field of the execution which the current event does not read.
    """
    if x.recording and x.recording not in t.images:
        t.images[x.recording] = x, len(x.journal), times_migrated(x), is_within_event, None


def take_images(t: Transition) -> None:
    """Record the requested images. Call this at the end of a command."""
    state = t.state
    pending, t.images = t.images, {}
    for x, entries, migrations, _, inherited in pending.values():
        entries = entries if migrations == times_migrated(x) else 0  # a migration renumbers all entries
        x.rules = state.rules().mark
        image = replace(
            _without_stored_values(x, state.definitions[x.plan].program), journal=x.journal[entries:]
        )
        dead_letters = list(state.deadletters.of_execution(x.id))
        _add(
            t,
            x,
            RecordSnapshot(
                t.now, None, state.rules().rules, encode_execution(image), entries, dead_letters, inherited
            ),
        )


def record_previous(t: Transition, x: Execution, *, is_migration: bool) -> None:
    """Record the execution's current record. Call this before changing data that the recording refers to."""
    if not x.recording:
        return
    definition = t.state.definitions[x.plan]
    if is_migration:
        record = encode_execution(replace(x, journal=[], scopes=None, attempts={}))
        _add(t, x, PriorRecord(t.now, None, record, encode(definition.plan), definition.payload))
    else:
        record = encode_execution(
            replace(_without_stored_values(x, definition.program), journal=[], kept=None)
        )
        _add(t, x, PriorRecord(t.now, None, record))


def _without_stored_values(x: Execution, program: Program) -> Execution:
    """Return a shallow copy without the values that the execution's record retains."""
    outputs = dict(x.outputs)
    for segment in program.segments:
        if segment.scope == 0 and x.phases[program.local[segment.index]] & PHASE_MASK == SegmentPhase.DONE:
            outputs.update({step: IN_RECORD for step in segment.steps if step in outputs})
    return replace(x, outputs=outputs, context=x.context and IN_RECORD)
