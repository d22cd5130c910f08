"""Starts a replay from the start of its execution, or from the state after a fork or migration. Pure."""

from __future__ import annotations

from copy import deepcopy

from msgspec.structs import replace

from node.coordinator.run.apply import outstanding
from node.coordinator.run.lifecycle.activation import accept
from node.coordinator.run.lifecycle.admission import open_roots
from node.coordinator.run.lifecycle.termination import finish
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution, Gate, decode_execution, encode_execution
from node.coordinator.state.executions.recordings import RecordedRules
from node.coordinator.state.executions.saga import Saga
from node.coordinator.state.state import StoredDefinition
from node.coordinator.state.timers import TimerKey, TimerSet
from node.features.debugging.recordings.timeline import Timeline
from node.features.debugging.replay.context import ReplayContext
from node.features.debugging.replay.decryption import RecordingDecryptor
from node.features.debugging.replay.definitions import REMOVED_PREFIX, DefinitionPairing, NotReplayed
from node.features.debugging.replay.value_diff import is_same
from node.language import codec


def find_start_turn(
    timeline: Timeline, pairing: DefinitionPairing, decryptor: RecordingDecryptor
) -> int | None:
    """Return the turn whose snapshot the replay starts from, or None for a normal start. Raises `NotReplayed`."""
    turns, record = timeline.turns, timeline.record
    migrations = [
        at for at, turn in enumerate(turns) if type(turn.move) is m.PriorRecord and turn.move.control
    ]
    if not migrations and record.origin is None:
        return None
    has_other_inputs = _inputs(record, pairing, decryptor) != decryptor.value(record.context)
    is_changed = (
        has_other_inputs
        or len(pairing.unchanged) < len(pairing.new.steps)
        or len(pairing.same_policies) < len(pairing.new.segments)
    )
    if has_other_inputs and record.origin is not None:
        raise NotReplayed(
            f"it is a fork that reused inputs whose defaults have changed; replay {record.origin} instead"
        )
    if migrations and pairing.has_same_layout and (record.origin is not None or not is_changed):
        start = migrations[-1] + 1
    elif record.origin is None:
        return None
    elif not pairing.has_same_layout and pairing.new.code_step is None:  # Calls are stored by step ID.
        raise NotReplayed(
            "it is a fork, and its reused results do not fit the changed steps or edges; replay "
            f"{record.origin} instead"
        )
    else:
        start = 0
    while type(turns[start].move) is not m.RecordSnapshot or timeline.after(start).gate != Gate.OPEN:
        if start == len(turns) - 1:
            raise NotReplayed("it is still waiting before its first step, so nothing has run yet")
        start += 1
    image = turns[start].move
    assert isinstance(image, m.RecordSnapshot)
    inherited = {pairing.old.steps[step].id for step in timeline.after(start).outputs}
    inherited |= {each.step for each in image.inherited.settled} if image.inherited else set()
    for step in pairing.old.steps:
        if step.id in inherited and step.index not in pairing.unchanged:
            name, origin = (
                pairing.names[step.index].removeprefix(REMOVED_PREFIX),
                record.origin or "another execution",
            )
            raise NotReplayed(
                f"step {name} has changed, but its result was reused from another execution; replay "
                f"{origin} instead"
            )
    return start


def apply_rules(t: Transition, rules: RecordedRules) -> None:
    """Apply the recorded feature level and limits."""
    limits = replace(rules.limits(), write_window=1 << 30)
    t.state.level, t.state.limits = rules.level, limits


def start_execution(t: Transition, context: ReplayContext, start: int | None) -> bool:
    """Start the execution. Return False if it must wait before its first step, as the original did."""
    timeline, replay_definition = context.recording.timeline, context.definition
    move, program = timeline.turns[start or 0].move, replay_definition.program
    if not isinstance(move, m.PlainStart | m.RecordSnapshot):
        raise NotReplayed("its recording does not include its start")
    apply_rules(t, _without_size_limits(move.rules, context.record))
    definition = StoredDefinition(replay_definition.compiled.payload, program.plan, program)
    t.state.definitions[replay_definition.plan.hash] = definition
    if start is not None:
        assert isinstance(move, m.RecordSnapshot)
        _load(t, context, timeline.after(start), move)
        return True
    record = context.record
    x = accept(
        t,
        record.id,
        definition,
        workflow_id=record.workflow_id,
        version=record.workflow_version,
        context=_inputs(record, context.pairing, context.session.decryptor),
        priority=record.priority,
        tags=record.tags if record.start_tags is None else record.start_tags,
        tenant=record.tenant,
        timeout_s=_execution_timeout_s(context),
        parent=record.parent,
        depth=record.depth,
        keys=[""] * len(program.keys),
        trace=record.trace,
        is_recorded_later=True,
    )
    x.started_by, x.by_admin, x.label, x.draw = record.started_by, record.by_admin, record.label, record.draw
    _inherit(t, context, x, timeline.after(0))
    has_started = isinstance(move, m.PlainStart) or is_admitted(timeline.after(0))
    t.recorder.begin_recording(x, is_plain=has_started and record.parent is None and not program.keys)
    if has_started:
        _open_roots(t, context, x)
    return has_started


def _inherit(t: Transition, context: ReplayContext, x: Execution, first: Execution) -> None:
    """Give `x` the state that the original received from its parent, its predecessor or a signal with start."""
    if first.saga is not None and (first.parent is not None or first.saga.restarted_from):
        x.saga, x.paused = Saga(restarted_from=first.saga.restarted_from), first.paused
    elif not first.business_key:
        return
    decrypt = context.session.decryptor.value
    x.mailbox, x.has_written = deepcopy(first.mailbox), first.has_written
    x.signals = first.signals and {name: list(map(decrypt, queue)) for name, queue in first.signals.items()}
    t.count_bytes(x, sum([len(each) for queue in (x.signals or {}).values() for each in queue]))


def is_admitted(x: Execution) -> bool:
    """Return whether the execution has passed every limit that applies before its first step."""
    return any(x.phases) or x.status == "completed"


def admit_execution(t: Transition, context: ReplayContext, x: Execution, original: Execution) -> None:
    """Admit a waiting execution. `original` is the recorded state at admission, when its timeout may start."""
    restore_deadline(t, x, original)
    _open_roots(t, context, x)


def restore_deadline(t: Transition, x: Execution, original: Execution) -> None:
    """Set the deadline so that the timeout starts at the same time as that of `original`."""
    t.touch(x)
    if original.deadline and x.timeout_s:
        x.deadline = original.deadline - original.timeout_s + x.timeout_s
        t.fx.timers.append(TimerSet(TimerKey(x.id, -1, (), 0), x.deadline))


def _open_roots(t: Transition, context: ReplayContext, x: Execution) -> None:
    if x.unresolved:
        open_roots(t, x, context.definition.program)
    else:
        finish(t, x, "completed")


def _without_size_limits(rules: RecordedRules, record: Execution) -> RecordedRules:
    """Lift the size limits if the execution had payloads, because a replay holds them inline."""
    if not record.payloads:
        return rules
    return replace(rules, loop_results_bytes_max=1 << 40, signal_bytes_max=1 << 40)


def _execution_timeout_s(context: ReplayContext) -> float:
    """Return the recorded timeout, or the new plan's if the old plan set it and the new one may differ."""
    old, new = context.pairing.old, context.definition.plan
    is_from_plan = context.record.timeout_s == (context.pairing.program.plan.max_execution_time_s or 0.0)
    return (
        (new.max_execution_time_s or 0.0)
        if max(old.language_version, new.language_version) > 1 and is_from_plan
        else context.record.timeout_s
    )


def _inputs(record: Execution, pairing: DefinitionPairing, decryptor: RecordingDecryptor) -> bytes | None:
    """Return the inputs with the new definition's defaults.

    The record stores inputs with their defaults filled in, so an input equal to its old default is assumed to have been
    omitted.
    """
    context = decryptor.value(record.context)
    if context is None or pairing.has_same_inputs or record.parent is not None:
        return context
    given, new = codec.decode(context), pairing.new.definition.inputs
    for name, was in pairing.old.definition.inputs.items() if type(given) is dict else ():
        if was.has_default and name in given and is_same(given[name], was.default):
            if name in new and new[name].has_default:
                given[name] = new[name].default
            else:
                del given[name]
    return codec.encode(given)


def _load(t: Transition, context: ReplayContext, original: Execution, image: m.RecordSnapshot) -> None:
    decryptor, state = context.session.decryptor, t.state
    x = decode_execution(encode_execution(original))
    x.plan, x.outputs = context.definition.plan.hash, decryptor.values(x.outputs)
    x.context, x.shared = decryptor.value(x.context), decryptor.value(x.shared)
    for entry in x.saga.entries() if x.saga is not None else ():
        entry.values = {step: decryptor.value(value) for step, value in entry.values.items()}
        entry.item = decryptor.value(entry.item)
    x.starter = x.key_rows = x.payloads = None
    x.release, x.late_at, x.keys = 0, 0.0, [""] * len(context.definition.program.keys)
    state.accepted = x.number
    t.recorder.begin_recording(x, image.inherited)
    t.fx.touched.append(x)
    if not x.status:
        state.add_loaded(x)
        for dead_letter in image.letters:
            state.deadletters.add(dead_letter)
        ready, timers = outstanding(state)
        t.fx.ready += ready
        t.fx.timers += timers
