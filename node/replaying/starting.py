"""Where a replay begins: at the start of its execution, or with what a fork or a migration has brought. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.replay.timeline import Timeline
from node.coordinator.run import moves as m
from node.coordinator.run.apply import outstanding
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import TimerKey, TimerSet
from node.coordinator.state.recordings import Rules
from node.coordinator.state.state import Definition, Execution, Gate, decode_execution, encode_execution
from node.replaying.editions import GONE, NotReplayed, Pairing
from node.replaying.fields import is_same
from node.replaying.opening import Opener
from node.replaying.scene import Scene
from workflow import codec


def start_of(timeline: Timeline, pairing: Pairing, opener: Opener) -> int | None:
    """The turn whose image a replay begins with; None: it begins as any start. Raises NotReplayed."""
    turns, record = timeline.turns, timeline.record
    migrations = [at for at, turn in enumerate(turns) if type(turn.move) is m.Before and turn.move.control]
    if not migrations and record.origin is None:
        return None
    has_other_inputs = _inputs(record, pairing, opener) != opener.value(record.context)
    is_changed = (
        has_other_inputs
        or len(pairing.unchanged) < len(pairing.new.steps)
        or len(pairing.same_policies) < len(pairing.new.segments)
    )
    if has_other_inputs and record.origin is not None:
        raise NotReplayed(
            f"it is a fork, and has taken over inputs whose defaults are changed; replay {record.origin}"
        )
    if migrations and pairing.is_laid_out_alike and (record.origin is not None or not is_changed):
        start = migrations[-1] + 1
    elif record.origin is None:
        return None
    elif not pairing.is_laid_out_alike:
        raise NotReplayed(
            f"it is a fork, and what it has taken over does not fit other steps or edges; replay {record.origin}"
        )
    else:
        start = 0
    while type(turns[start].move) is not m.Image or timeline.after(start).gate != Gate.OPEN:
        if start == len(turns) - 1:
            raise NotReplayed("it waits before its first step: nothing of it has run yet")
        start += 1
    image = turns[start].move
    assert isinstance(image, m.Image)
    kept = {pairing.old.steps[step].id for step in timeline.after(start).outputs}
    kept |= {each.step for each in image.inherited.settled} if image.inherited else set()
    for step in pairing.old.steps:
        if step.id in kept and step.index not in pairing.unchanged:
            name, origin = pairing.names[step.index].removeprefix(GONE), record.origin or "another execution"
            raise NotReplayed(f"step {name} is changed, and its result was taken over; replay {origin}")
    return start


def follow(t: Transition, rules: Rules) -> None:
    """The feature level and the limits of then."""
    limits = replace(rules.limits(), write_window=1 << 30)
    t.state.level, t.state.limits = rules.level, limits


def begin(t: Transition, scene: Scene, start: int | None) -> bool:
    """False: the execution has waited before its first step, and does so here."""
    timeline, edition = scene.past.timeline, scene.edition
    move, program = timeline.turns[start or 0].move, edition.program
    if not isinstance(move, m.Begun | m.Image):
        raise NotReplayed("its recording does not begin with its start")
    follow(t, _widened(move.rules, scene.record))
    definition = Definition(edition.compiled.payload, program.plan, program)
    t.state.definitions[edition.plan.hash] = definition
    if start is not None:
        assert isinstance(move, m.Image)
        _load(t, scene, timeline.after(start), move)
        return True
    record = scene.record
    x = t.accept(
        record.id,
        definition,
        workflow_id=record.workflow_id,
        version=record.workflow_version,
        context=_inputs(record, scene.pairing, scene.trying.opener),
        priority=record.priority,
        tags=record.tags,
        tenant=record.tenant,
        timeout_s=_limit_s(scene),
        parent=record.parent,
        depth=record.depth,
        keys=[""] * len(program.keys),
        trace=record.trace,
        is_recorded_later=True,
    )
    x.started_by, x.by_admin, x.label, x.draw = record.started_by, record.by_admin, record.label, record.draw
    has_begun = isinstance(move, m.Begun) or has_opened(timeline.after(0))
    t.begin_recording(x, is_plain=has_begun and record.parent is None and not program.keys)
    if has_begun:
        _open_roots(t, scene, x)
    return has_begun


def has_opened(x: Execution) -> bool:
    """It has passed all that is before its first step."""
    return any(x.phases) or x.status == "completed"


def let_in(t: Transition, scene: Scene, x: Execution, then: Execution) -> None:
    """`then`: the execution as it was let in, which is when its time may begin."""
    limit_as_then(t, x, then)
    _open_roots(t, scene, x)


def limit_as_then(t: Transition, x: Execution, then: Execution) -> None:
    """Its time is over when that of `then` is."""
    t.touch(x)
    if then.deadline and x.timeout_s:
        x.deadline = then.deadline - then.timeout_s + x.timeout_s
        t.fx.timers.append(TimerSet(TimerKey(x.id, -1, (), 0), x.deadline))


def _open_roots(t: Transition, scene: Scene, x: Execution) -> None:
    if x.unresolved:
        t.open_roots(x, scene.edition.program)
    else:
        t.finish(x, "completed")


def _widened(rules: Rules, record: Execution) -> Rules:
    """Values that lay elsewhere are whole here, so their sizes bound nothing."""
    if not record.payloads:
        return rules
    return replace(rules, loop_results_bytes_max=1 << 40, signal_bytes_max=1 << 40)


def _limit_s(scene: Scene) -> float:
    old, new = scene.pairing.old, scene.edition.plan
    is_of_level = scene.record.timeout_s == (scene.pairing.program.plan.max_execution_time_s or 0.0)
    return (
        (new.max_execution_time_s or 0.0)
        if old.level != new.level and is_of_level
        else scene.record.timeout_s
    )


def _inputs(record: Execution, pairing: Pairing, opener: Opener) -> bytes | None:
    """The record has them with their defaults. So one that is its old default is taken for one that was not given."""
    context = opener.value(record.context)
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


def _load(t: Transition, scene: Scene, then: Execution, image: m.Image) -> None:
    opener, state = scene.trying.opener, t.state
    x = decode_execution(encode_execution(then))
    x.plan, x.outputs = scene.edition.plan.hash, opener.values(x.outputs)
    x.context, x.shared = opener.value(x.context), opener.value(x.shared)
    x.starter = x.key_rows = x.payloads = None
    x.release, x.late_at, x.keys = 0, 0.0, [""] * len(scene.edition.program.keys)
    state.accepted = x.number
    t.begin_recording(x, image.inherited)
    t.fx.touched.append(x)
    if not x.status:
        state.add_loaded(x)
        for letter in image.letters:
            state.deadletters.add(letter)
        ready, timers = outstanding(state)
        t.fx.ready += ready
        t.fx.timers += timers
