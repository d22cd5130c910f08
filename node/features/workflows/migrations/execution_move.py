"""Moves a compatible execution that has no running attempts to the new version. This runs inside `apply`.

First, under the old plan, it ends every wait that is not carried over. Then it renumbers all steps, segments, edges and
loop bodies. Attempts get unused numbers, which fences off any message that is still in flight.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from node.coordinator.run.calls.events import offer_messages
from node.coordinator.run.calls.mailbox import align_mailbox
from node.coordinator.run.extension_points import report_biased_outcome
from node.coordinator.run.interventions.operator_actions import pause_ready_attempts, resume_paused_attempts
from node.coordinator.run.lifecycle.activation import make_ready, open_segment
from node.coordinator.run.lifecycle.admission import admit_with_slot
from node.coordinator.run.lifecycle.attempts import drop_edit, park, unpark
from node.coordinator.run.lifecycle.limits import admit_waiters
from node.coordinator.run.lifecycle.resolution import scope_done
from node.coordinator.run.lifecycle.termination import abandon_or_cancel_child, close_approval, leave_gate
from node.coordinator.run.retries.dead_letters import redrive_dead_letter
from node.coordinator.run.retries.legacy_retries import derive_retry_state
from node.coordinator.run.retries.retry_tracking import input_replaced
from node.coordinator.run.retries.saved_progress import discard_loop_progress
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.approval_request import ENDED
from node.coordinator.state.executions.execution import (
    PHASE_MASK,
    Attempt,
    Execution,
    Gate,
    InheritedProgress,
    LoopBody,
    MigrationState,
    SavedLoopProgress,
    Scope,
    SegmentPhase,
    Stage,
)
from node.coordinator.state.executions.journal import (
    MIGRATED,
    EntryKind,
    JournalEntry,
    Steps,
    operation_entry,
    steps_of,
)
from node.coordinator.state.executions.scopes import held_bytes, scopes_of, times_migrated
from node.coordinator.state.flow_control.slots import workflow_slot_key
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import index_all_slots
from node.coordinator.state.timers import TimerKey, TimerSet
from node.features.workflows.migrations.breakpoints import lift_breakpoints, restore_breakpoints
from node.features.workflows.migrations.compatibility import MigrationFit
from node.features.workflows.migrations.function_calls import CallSteps, rename_calls
from node.features.workflows.migrations.inputs import MigratedInputs, with_defaults
from node.features.workflows.migrations.sagas import move_deadline, register_gained
from node.features.workflows.migrations.version_diff import VersionPair
from node.language.messages import TRY_BITS, try_number_of


def pause_for_migration(t: Transition, x: Execution) -> None:
    """Stop dispatching the execution's tasks."""
    if not x.is_migrating:
        t.touch(x)
        x.is_migrating = True
        pause_ready_attempts(t, x, t.state.definitions[x.plan].program)


def pending_version(x: Execution) -> int:
    """Return the version that a successor waits to move to before its first step, or 0."""
    return x.saga.moving_to if x.is_migrating and x.saga is not None else 0


def resume_after_migration(t: Transition, x: Execution) -> None:
    """Resume the execution on the version that it now has, unless its restart has yet to move it."""
    if x.is_migrating and not pending_version(x):
        t.touch(x)
        x.is_migrating = False
        resume_paused_attempts(t, x, t.state.definitions[x.plan].program)


def move_execution(
    t: Transition,
    x: Execution,
    versions: VersionPair,
    fit: MigrationFit,
    inputs: MigratedInputs,
    version: int,
    **history_fields: Any,
) -> None:
    """Move the execution, and add an entry with `history_fields` to its history.

    Concurrency slots must be settled before the call, and are settled again when it returns.
    """
    assert not x.active, "what runs is not cut off"
    pause_for_migration(t, x)
    t.touch(x)
    t.recorder.record_previous(x, is_migration=True)
    report_biased_outcome(t, x)
    if x.saga is not None:
        x.saga.restart_to, x.saga.moving_to, x.saga.move_problem = "", 0, ""
    skipped = {versions.old.ids[step] for step in fit.past.settled if step not in fit.past.results}
    pending = sorted(skipped.difference([versions.new.ids[step] for step in fit.layout.skipped]))
    version_fields: dict[str, Any] = {
        "from_version": x.workflow_version,
        "to_version": version,
        "_pending": pending or None,
    }
    x.journal.append(operation_entry(t.now, MIGRATED, **(history_fields | version_fields)))
    if versions.new.program.has_cleanup:
        derive_retry_state(t.state, x, versions.old.program)
        register_gained(x, versions.old, fit.compensations)
    if fit.deadline_left_s is not None:
        move_deadline(t, x, versions.new.program.plan.max_execution_time_s or 0.0, fit.deadline_left_s)
    lifted = lift_breakpoints(t, x, versions, fit)
    _end_waits(t, x, versions, fit)
    freed = t.state.slots.forget(x.id)
    t.slots_of.pop(x.id, None)
    t.fx.timers_cleared += _timers(x)
    _renumber(x, versions, fit)
    t.state.definitions[x.plan].references -= 1
    x.plan, x.workflow_version, x.label = versions.new.program.plan.hash, version, ""
    t.state.definitions[x.plan].references += 1
    x.context, x.keys = with_defaults(x.context, inputs.defaults), inputs.keys
    t.count_bytes(x, held_bytes(x) - x.held)
    t.fx.timers += _timers(x)
    _update_references(t, x, versions)
    index_all_slots(t.state.slots, x, versions.new.program)
    if not lifted:
        resume_after_migration(t, x)
    _continue_execution(t, x, versions, fit, skipped)
    if lifted:  # Do this before any dispatch, and before another execution takes their capacity.
        restore_breakpoints(t, x, versions, lifted)
        resume_after_migration(t, x)
    if x.calls is not None and not (x.status or x.ending):
        align_mailbox(t, x, versions.new.program)
        if x.mailbox is not None:
            offer_messages(t, x, versions.new.program)
    t.settle_slots()
    for key in sorted(freed):
        admit_waiters(t, key)
        t.settle_slots()


# ---- under the old plan ----------------------------------------------------------------------------------------


def _end_waits(t: Transition, x: Execution, versions: VersionPair, fit: MigrationFit) -> None:
    program = versions.old.program
    for segment in sorted(fit.changed):
        discard_loop_progress(t, x, x, segment)
        if segment in x.attempts:
            drop_edit(t, x, x.attempts[segment])
    for attempt in fit.restarted:
        child = attempt.name if attempt.stage == Stage.CHILD else None
        if attempt.stage == Stage.SIGNAL:
            close_approval(t, x, program, x, attempt, ENDED)
        _pause_instead(t, x, x, attempt)
        attempt.expires, attempt.heartbeat = 0.0, None
        if child is not None:
            input_replaced(x, program, attempt.segment, ())
            abandon_or_cancel_child(t, child)
    for scope, attempt in fit.redriven:
        if attempt.dead:  # A reminder's dead letter was removed with its approval.
            # Even a 422 may be the response to a changed request whose idempotency key already took effect.
            may_have_been_a_write = attempt.generation > 0 or attempt.segment in (scope.doubts or ())
            keeps_key = bool(program.writes[attempt.segment]) or may_have_been_a_write
            redrive_dead_letter(t, x, program, scope, attempt, None, keeps_key=keeps_key)
    for segment in [segment for segment in x.attempts if segment not in fit.segment_map]:
        unpark(t, x, x, x.attempts.pop(segment), fired=False)
    for segment, attempt in x.attempts.items():
        if attempt.stage == Stage.SLOT and versions.new.program.slots[fit.segment_map[segment]] is None:
            _pause_instead(t, x, x, attempt)  # The limit belonged to another step of its task.
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.stage == Stage.BREAKER:  # The leader checks its destination again.
                _pause_instead(t, x, scope, attempt)
    if fit.call_steps is not None:
        _end_function_waits(t, x, versions, fit.call_steps)


def _end_function_waits(t: Transition, x: Execution, versions: VersionPair, steps: CallSteps) -> None:
    """Give the function a turn, because the new code may add calls. A call whose limit has changed queues again."""
    old, new = versions.old.program, versions.new.program
    function = x.attempts.get(old.function_segment)  # A fork or a retry has none while it waits to start.
    if function is not None and function.stage == Stage.LOOP:
        make_ready(t, x, old, x, function)
    for scope in (x.scopes or {}).values():
        for at, attempt in scope.attempts.items():
            if attempt.stage == Stage.SLOT and old.slots[at] != new.slots[steps.segment(at, scope.path)]:
                _pause_instead(t, x, scope, attempt)


def _pause_instead(t: Transition, x: Execution, scope: Scope, attempt: Attempt) -> None:
    unpark(t, x, scope, attempt, fired=False)
    park(t, x, scope, attempt, Stage.HELD)


def _timers(x: Execution) -> Iterator[TimerSet]:
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            key = TimerKey(x.id, attempt.segment, scope.path, attempt.number)
            if attempt.due:
                yield TimerSet(key, attempt.due, attempt.wall)
            if attempt.asked is not None and attempt.asked.due:
                yield TimerSet(key, attempt.asked.due)


# ---- renumbering -------------------------------------------------------------------------------------------


def _renumber(x: Execution, versions: VersionPair, fit: MigrationFit) -> None:
    layout, program = fit.layout, versions.new.program
    unpatched = () if fit.call_steps is None else fit.call_steps.replayed.unpatched
    x.migrated = MigrationState(times_migrated(x) + 1, tuple(layout.given), fit.unsaved_state_step, unpatched)
    fence = x.generation + x.loops_again + x.times_stopped + x.migrated.times
    renumberer = _Renumberer(versions, fence << TRY_BITS)
    x.journal = [renumberer.entry(entry) for entry in x.journal]
    x.outputs = {versions.steps[step]: value for step, value in fit.past.results.items()}
    x.kept = x.kept and {at: saved for at, saved in x.kept.items() if at in fit.segment_map}
    x.doubts = x.doubts and {at: end for at, end in x.doubts.items() if at in fit.segment_map}
    if x.inherited:
        x.inherited = _migrate_fork_state(x.inherited, versions)
    renumberer.by_segment(x, fit.segment_map.__getitem__)
    calls = fit.call_steps
    bodies = [
        renumberer.body(body) if calls is None else renumberer.call(body, calls)
        for body in (x.scopes or {}).values()
    ]
    x.scopes = {(body.body, body.path): body for body in bodies} or None
    x.closed = x.closed and [
        replace(
            each, segment=calls.segment(each.segment, each.path) if calls else versions.segment(each.segment)
        )
        for each in x.closed
    ]
    if calls is not None:
        rename_calls(x, calls)
    x.phases, x.joins, x.chosen = layout.phases, layout.joins, layout.chosen or None
    x.unresolved = sum([phase & PHASE_MASK == SegmentPhase.UNRESOLVED for phase in x.phases])
    x.unresolved += sum([body.body in program.reminders and len(body.path) == 1 for body in bodies])
    for segment in x.attempts:
        x.phases[program.local[segment]] |= SegmentPhase.OPEN


def _migrate_fork_state(
    fork_state: dict[int, InheritedProgress], versions: VersionPair
) -> dict[int, InheritedProgress]:
    """Return a fork's inherited root state for the tasks that are unchanged. Its results go to
    `MigrationState.given`.
    """
    old, new, found = versions.old, versions.new, {}
    for segment, each in fork_state.items():
        steps = old.program.segments[segment].steps
        ids = [old.ids[step] for step in steps]
        if all(id in new.numbers and id not in versions.changed for id in ids):
            target = new.program.segments[versions.segment(segment)]
            if not target.scope and [new.ids[step] for step in target.steps] == ids:
                found[target.index] = replace(each, given=())
    return found


class _Renumberer:
    """Makes renumbered copies, because the leader may still use the originals with the old program."""

    def __init__(self, versions: VersionPair, fence: int) -> None:
        self._versions, self._fence = versions, fence
        self._steps: dict[int, Steps] = {}

    def entry(self, entry: JournalEntry) -> JournalEntry:
        """Return a renumbered history entry that produces the same events."""
        steps, new = entry.steps, self._versions.new
        if steps is None:
            if entry.segment < 0:
                return entry
            if entry.segment not in self._steps:
                self._steps[entry.segment] = steps_of(entry, self._versions.old.program.plan)
            steps = self._steps[entry.segment]
        for _, id in (
            steps if entry.kind in (EntryKind.WAITING, EntryKind.LOOP, EntryKind.FIRED) else reversed(steps)
        ):
            if id in new.numbers:
                return replace(entry, segment=new.segment_of[new.numbers[id]], steps=steps)
        return replace(entry, segment=-1, steps=steps)

    def by_segment(self, scope: Scope, map_segment: Callable[[int], int]) -> None:
        """Renumber the per-segment fields that the root scope and loop bodies have in common."""
        scope.attempts = {
            map_segment(at): self._attempt(each, map_segment(at)) for at, each in scope.attempts.items()
        }
        scope.kept = {
            map_segment(at): self._saved_loop(saved) for at, saved in (scope.kept or {}).items()
        } or None
        scope.doubts = {map_segment(at): end for at, end in (scope.doubts or {}).items()} or None

    def body(self, old: LoopBody) -> LoopBody:
        """Return a renumbered body of a loop that is the same in both versions."""
        versions = self._versions
        before, after, map_segment = versions.old.program, versions.new.program, versions.segment
        segments = before.bodies[old.body].segments
        body = replace(
            old,
            body=after.scope_of[map_segment(segments[0])],
            phases=bytearray(len(old.phases)),
            joins={map_segment(at): left for at, left in old.joins.items()},
            outputs={versions.steps[step]: value for step, value in old.outputs.items()},
            chosen=old.chosen and [versions.edges[at] if at >= 0 else ~map_segment(~at) for at in old.chosen],
        )
        if old.inherited:
            body.inherited = {
                map_segment(at): replace(each, given=tuple([versions.steps[step] for step in each.given]))
                for at, each in old.inherited.items()
            }
        for at in segments:
            body.phases[after.local[map_segment(at)]] = old.phases[before.local[at]]
        self.by_segment(body, map_segment)
        return body

    def call(self, old: LoopBody, steps: CallSteps) -> LoopBody:
        """Return the renumbered scope of a function's call, in which only one step runs."""
        before, after = self._versions.old.program, self._versions.new.program
        [at] = old.attempts
        found = steps.segment(at, old.path)
        phases = bytearray([SegmentPhase.SKIPPED]) * after.scope_size[after.call_body]
        phases[after.local[found]] = old.phases[before.local[at]]
        outputs = dict.fromkeys(after.segments[found].steps, *old.outputs.values()) if old.outputs else {}
        body = replace(old, body=after.call_body, phases=phases, outputs=outputs)
        self.by_segment(body, lambda _: found)
        return body

    def _attempt(self, old: Attempt, segment: int) -> Attempt:
        return replace(
            old,
            segment=segment,
            number=self._fence + try_number_of(old.number),
            asked=old.asked and replace(old.asked, segment=segment),
            loop=old.loop and replace(old.loop, begun=self._started_bodies(old.loop.begun)),
        )

    def _saved_loop(self, old: SavedLoopProgress) -> SavedLoopProgress:
        return replace(old, begun=self._started_bodies(old.begun))

    def _started_bodies(self, old: dict[int, LoopBody] | None) -> dict[int, LoopBody] | None:
        return old and {index: self.body(body) for index, body in old.items()}


# ---- under the new plan ----------------------------------------------------------------------------------------


def _update_references(t: Transition, x: Execution, versions: VersionPair) -> None:
    """Update the child executions and dead letters that refer to the execution's attempts."""
    dead_letters = t.state.deadletters
    for scope in scopes_of(x):
        for at, attempt in scope.attempts.items():
            if attempt.stage == Stage.CHILD:
                child = t.state.executions.get(attempt.name or "")
                if child is not None and child.parent is not None:  # Otherwise it is about to be continued.
                    t.touch(child)
                    child.parent = replace(child.parent, segment=at, attempt=attempt.number)
            elif attempt.dead:
                dead_letter, queue = dead_letters.letters[attempt.dead], versions.new.program.queues[at]
                # The dead letter still names the version in which the step failed.
                version = x.workflow_version if level_19.applies(t.state) else dead_letter.workflow_version
                dead_letters.renew(replace(dead_letter, segment=at, queue=queue, workflow_version=version))


def _continue_execution(
    t: Transition, x: Execution, versions: VersionPair, fit: MigrationFit, skipped_before: set[str]
) -> None:
    new, program = versions.new, versions.new.program
    steps = tuple(
        [(at, new.ids[at]) for at in sorted(fit.layout.skipped) if new.ids[at] not in skipped_before]
    )
    if steps:
        x.journal.append(JournalEntry(EntryKind.SKIPPED, t.now, new.segment_of[steps[-1][0]], steps=steps))
    if x.unresolved == 0:
        leave_gate(t, x)
        scope_done(t, x, program, x)
    elif x.gate == Gate.OPEN:
        for segment in fit.layout.ready:
            if segment not in x.attempts:
                open_segment(t, x, program, x, segment)
    elif x.gate == Gate.SLOT and workflow_slot_key(x, program) is None:
        admit_with_slot(t, x, program)
