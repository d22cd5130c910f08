"""The run rule notes what moves an execution, and what it takes from elsewhere (docs/adr/0054-record-and-compute.md).

Whoever changes an execution calls `touch` first. With a command or a move, that is what is recorded, and whatever it
needs of the tables that executions share goes through `outside`. Without one the execution is recorded as the command
leaves it: always right, and as big as the execution is.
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
from node.coordinator.state.feature_levels import RECORDING_LEVEL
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
from node.language.messages import SegmentResult

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

A = TypeVar("A")
More = TypeVarTuple("More")


PendingImage = tuple[Execution, int, int, bool, InheritedValues | None]
"""An image that is taken when the command is over: (of whom, entries of its journal by then, its migrations by then,
whether a move of it goes on that may take more, what a fork has kept)."""
PendingReport = tuple[Execution, int, SegmentResult, str | None, int]
"""(execution, segment, result, node, `held_us`) of a report that has needed no move so far."""


def touch(t: Transition, x: Execution, by: Command | RecordedEvent | None = None) -> None:
    """Call before anything of an execution changes."""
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
    """Of one that has a recording, and is touched."""
    if x.recording in t.images:
        return
    in_force = t.state.rules()
    if x.rules != in_force.mark:
        x.rules = in_force.mark
        _add(t, x, RulesChanged(t.now, None, in_force.rules))
    _add(t, x, event)


def record_report(t: Transition) -> None:
    """The journal will not tell all of the report that is being applied."""
    if t.reporting is not None:
        (x, segment, result, node, held_us), t.reporting = t.reporting, None
        details = result.live, result.state, result.timings, result.usage, node, held_us
        record(t, x, SegmentDone(t.now, None, segment, tuple(result.outputs), *details))


def _without_keys(command: Any) -> Any:
    """A report may bring the seed of a key and digests of subjects, which must be gone when their row is erased. Only
    what goes through `outside` looks at them."""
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
    """Of a new execution, which has its number. `is_plain`: nothing stands before its first steps."""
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
    """The one way of a move to what is not its execution's. `ask` may change the shared tables, and nothing of `x`; its
    answer is a plain value, None where all is as usual. Who computes a moment later reads the answer instead."""
    return t.record_lookup(kind, lookup(t, x, scope, attempt, *more), x, scope, attempt)


def record_lookup(
    t: Transition, kind: LookupKind, result: A, x: Execution, scope: Scope, attempt: Attempt
) -> A:
    """The same for what each step asks, and where asking changes nothing that is computed later: ask, and come here
    only with an answer, or where there are `t.answers`."""
    if result is None or not x.recording:
        return result
    if t.reporting is not None and t.reporting[0] is x:
        record_report(t)
    if x.recording in t.images and not t.images[x.recording][3]:
        return result
    at = -1
    while t.fx.moves[at][0] != x.recording:  # its children's may have come since
        at -= 1
    event: Any = t.fx.moves[at][2]
    event.taken = event.taken or []
    event.taken += (LookupResult(kind, attempt.segment, scope.path, result),)
    return result


def request_image(t: Transition, x: Execution, *, is_within_event: bool = False) -> None:
    """`is_beside_move`: an `ask` has to change something of the execution after all, that the move does not look at."""
    if x.recording and x.recording not in t.images:
        t.images[x.recording] = x, len(x.journal), times_migrated(x), is_within_event, None


def take_images(t: Transition) -> None:
    """A command is over."""
    state = t.state
    pending, t.images = t.images, {}
    for x, entries, migrations, _, inherited in pending.values():
        entries = entries if migrations == times_migrated(x) else 0  # else they all have other numbers
        x.rules = state.rules().mark
        image = replace(
            _without_stored_values(x, state.definitions[x.plan].program), journal=x.journal[entries:]
        )
        letters = list(state.deadletters.of_execution(x.id))
        _add(
            t,
            x,
            RecordSnapshot(
                t.now, None, state.rules().rules, encode_execution(image), entries, letters, inherited
            ),
        )


def record_previous(t: Transition, x: Execution, *, is_migration: bool) -> None:
    """Call before something changes that its recording leans on."""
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
    """A shallow copy without the values that its record keeps."""
    outputs = dict(x.outputs)
    for segment in program.segments:
        if segment.scope == 0 and x.phases[program.local[segment.index]] & PHASE_MASK == SegmentPhase.DONE:
            outputs.update({step: IN_RECORD for step in segment.steps if step in outputs})
    return replace(x, outputs=outputs, context=x.context and IN_RECORD)
