"""Every past state of an execution can be rebuilt from its recording, under random events and with shared state."""

import os
import random
from collections import Counter

import pytest
from msgspec.structs import replace

from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply, outstanding
from node.coordinator.run.lifecycle.resolution import propagate_resolution, scope_done
from node.coordinator.run.lifecycle.waits import fire_timer
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.run.retries import failures
from node.coordinator.state.executions.deadletters import DeadLetterLimits
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.coordinator.state.executions.recordings import encode_recorded_events, parts_of
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.flow_control.breakers import BreakerName
from node.coordinator.state.flow_control.keyed_state import KeyedLimits
from node.coordinator.state.limits import Limits
from node.coordinator.state.tables import encode
from node.features import schema
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline
from node.language import codec
from node.language.messages import Concurrency, RateLimit, SegmentResult, StepError, Usage
from node.schema.feature_levels import LEVEL_0_22
from tests.patching import patches_for
from tests.support.rigs.replay_checks import StateRecorder
from tests.unit.coordinator.plans import Seg, make_plan, put, retrying, spawns, waits

pytestmark = pytest.mark.shard("debugging")

BREAKER = BreakerName("default", "s", "d").id


class World:
    """A state machine, with a `StateRecorder` that captures each state for comparison."""

    def __init__(self, *plans, level=LEVEL_0_22):
        self.state, self.witness, self.now, self.ended = schema().state(), StateRecorder(), 1000.0, {}
        self.state.level = level
        self.do(*map(put, plans))

    def do(self, *commands, chance=0.5):
        self.now += 0.25
        fx = apply(self.state, schema().decode(c.encode(c.Batch(self.now, chance, 0, list(commands)))))
        self.witness.note(self.state, fx)
        self.ended |= {each.execution.id: each.execution for each in fx.finished}
        return fx

    def ready(self):
        return outstanding(self.state)[0]

    def finish(self, result=lambda ready: done(ready)):
        while ready := self.ready():
            self.do(c.Completed(*key_of(ready[0]), result(ready[0])))


def start(plan, id="x", inputs=None, timeout_s=0.0):
    return c.Start(id, plan.hash, "w", None, inputs, 5, {}, "default", timeout_s)


def done(ready, value=1.0, live=()):
    steps = ready.program.segments[ready.attempt.segment].steps
    timings = {step: (10 * at, 5) for at, step in enumerate(steps)}
    return SegmentResult(dict.fromkeys(steps, codec.encode(value)), live, None, timings, usage=Usage(7))


def failed(code="step_failed"):
    return SegmentResult({}, (), None, {}, StepError(code, "no", None))


# ---- random histories


def random_plan(rng, name):
    def policy():
        return replace(
            retrying(rng.randint(1, 3), initial_interval_s=0.5, jitter=1.0),
            on_exhausted=rng.choice(["fail", "fail", "dead_letter", "pause"]),
            concurrency=rng.choice(
                [None, Concurrency(1, None, rng.choice(["queue", "reject", "cancel_oldest"]))]
            ),
            rate=rng.choice([None, None, RateLimit(0.2)]),
            timeout_s=rng.choice([None, 3.0]),
        )

    def effect():
        return rng.choice(["pure", "read", "write", "wait", "wait"])

    segments = []
    for index in range(rng.randint(1, 4)):
        after = [(s, rng.choice(["flow", "flow", "if"])) for s in range(index) if rng.random() < 0.5]
        segments.append(Seg(rng.randint(1, 2), effect(), after, policy=policy(), needs=[s for s, _ in after]))
    if rng.random() < 0.6:
        first = len(segments)
        segments[0] = Seg(body=1, policy=rng.choice([None, retrying(2)]))
        segments += [Seg(1, effect(), scope=1, policy=policy()), Seg(after=[first], scope=1, body=2)]
        segments.append(Seg(1, effect(), scope=2, policy=policy()))
    plan = make_plan(segments, name=name)
    return replace(
        plan, concurrency=rng.choice([None, None, Concurrency(1)]), rate=rng.choice([None, RateLimit(0.5)])
    )


def random_report(rng, ready):
    plan, attempt = ready.program.plan, ready.attempt
    segment = plan.segments[attempt.segment]
    if rng.random() < 0.2:
        return failed(rng.choice(["step_failed", "timeout"]))
    if rng.random() < 0.02:
        return SegmentResult({999: b"\x01"}, (), None, {})
    if attempt.resume is None and segment.body is not None:
        return spawns(plan, segment.index, [codec.encode({"item": n}) for n in (1.0, 2.0, 3.0)], at_once=2)
    if attempt.resume is None and segment.effect == "wait":
        child = codec.encode({"workflow_id": rng.choice(["child", "child", "gone"]), "inputs": {"a": 1.0}})
        kind, about = rng.choice(
            [
                ("timer", {"duration_s": 1.0}),
                ("signal", {"name": "go", "duration_s": 5.0}),
                ("child", {"data": child}),
                ("child", {"data": child}),
                ("cache_get", {"name": "k"}),
                ("cache_set", {"name": "k", "data": codec.encode(rng.random()), "duration_s": 9.0}),
                ("rate", {"name": "r", "data": codec.encode({"count": 1.0, "window_s": 4.0})}),
            ]
        )
        return waits(plan, segment.index, kind, **about)
    return done(ready, rng.random(), tuple([edge for edge in segment.edges_out if rng.random() < 0.6]))


def random_commands(rng, world, plans):
    """Yield random commands, most of which are valid in the current state."""
    state = world.state
    ready, timers = outstanding(state)
    yield start(rng.choice(plans), f"x{rng.random()}", codec.encode({"n": 1.0}), rng.choice([0.0, 8.0]))
    for each in ready * 3:
        key = key_of(each)
        if each.attempt.stage == Stage.QUEUED:
            yield c.GrantWrites([key])
            continue
        yield c.Completed(*key, random_report(rng, each), rng.choice([None, None, b"\x01"]), "n1", 9)
    for key in map(key_of, ready[:2]):
        yield rng.choice(
            [
                c.Lost(*key, "runner_died", "gone", True),
                c.AttemptWithheld(*key),
                c.ParkAttempts(BREAKER, [key]),
            ]
        )
    for key in [timer.key for timer in timers if timer.due <= world.now]:
        yield c.TimerFired(key.id, key.segment, key.path, key.attempt)
    yield rng.choice(
        [
            c.ForceBreaker("default", "s", "d", rng.choice(["open", "auto"]), "", "why"),
            c.ReleaseAttempts(BREAKER),
        ]
    )
    for number in list(state.deadletters.letters)[:2]:
        edited = codec.encode(2.0)
        yield rng.choice(
            [
                c.RedriveDeadLettersCommand([number], rng.choice([None, edited])),
                c.PurgeDeadLettersCommand([number]),
                c.ResolveDeadLetterCommand(number, edited),
            ]
        )
    for x in rng.sample(list(state.executions.values()), min(len(state.executions), 2)):
        who = x.id, "ann", "", ""
        yield rng.choice(
            [c.Signal(x.id, "go", b"\x05"), c.Resume(*who)] * 4
            + [c.Pause(*who), c.Cancel(x.id, ""), c.Terminate(*who)]
        )
        waiting = [(scope, at) for scope in scopes_of(x) for at in scope.attempts]
        if waiting and rng.random() < 0.2:
            scope, at = rng.choice(waiting)
            step = state.definitions[x.plan].plan.segments[at].steps[-1]
            yield c.SkipStep(x.id, step, scope.path, b"\x07", "ann", "", "")
    for x in [x for x in world.ended.values() if x.status == "failed" and x.id not in state.executions][-1:]:
        yield c.Revive(x.id, encode_execution(x), "ann", "", "")
    if rng.random() < 0.1:
        yield c.Configure(tight_limits(journal_max=rng.choice([30, 200_000])))


def tight_limits(**more):
    dead_letters, keyed = DeadLetterLimits(keep_s=6.0, count_max=2), KeyedLimits(rate_ahead_max=2)
    return Limits(write_window=1, dead_letters=dead_letters, keyed=keyed, **more)


def run_random_history(seed):
    rng = random.Random(seed)
    plans = [random_plan(rng, f"p{number}") for number in range(3)]
    child = replace(make_plan([Seg(effect="write")], name="child"), rate=RateLimit(0.05))
    world = World(*plans, child)
    world.do(c.Configure(tight_limits()), c.RegisterWorkflow("child", child.hash, "", ""))
    for _ in range(120):
        commands = list(random_commands(rng, world, plans))
        world.do(*rng.sample(commands, min(len(commands), rng.choice([1, 1, 4]))), chance=rng.random())
    return world


@pytest.mark.parametrize("first", range(0, 1000 if os.environ.get("THAIYYAL_SOAK") else 40, 40))
def test_each_state_is_computed_byte_for_byte_whatever_happens(first):
    seen = Counter()
    for seed in range(first, first + 40):
        witness = run_random_history(seed).witness
        seen["states"] += witness.check()
        for _, _, move in [each for moved in witness.moved.values() for each in moved]:
            seen[type(move.command if isinstance(move, m.CommandApplied) else move)] += 1
            seen.update(m.LookupKind(each.about) for each in move.taken or ())
    assert seen["states"] > 3000
    assert seen.keys() >= {
        m.PlainStart,
        m.SegmentDone,
        m.JournaledReports,
        m.WritesGranted,
        m.SlotAcquired,
        m.LimitRejected,
        m.ChildEnded,
        m.RulesChanged,
        m.RecordSnapshot,
        m.PriorRecord,
    }
    elsewhere = {
        m.LookupKind.HOLD,
        m.LookupKind.PROBLEM,
        m.LookupKind.NODE_KIND,
        m.LookupKind.BREAKER,
        m.LookupKind.BREAKPOINT,
    }
    elsewhere |= {
        m.LookupKind.CHILD_WRITES,
        m.LookupKind.CHILD_WITHOUT_EFFECTS,
    }  # tests/sim/coordinator/test_payments.py
    elsewhere.add(m.LookupKind.CHILD_ACTIVE_TIME)  # tests/features/workflows/releases/test_active_time.py
    elsewhere.add(m.LookupKind.CHILD_ABANDONED)  # tests/unit/coordinator/sagas/test_compensation.py
    assert seen.keys() >= set(m.LookupKind) - elsewhere


# ---- detecting changed run rules


def retried():
    """Run a two-step execution whose first step is retried once.

    Its events are: 3 scheduled, 4 failed, 5 scheduled again, 6 and 7 the retry, 8 to 10 the second step, 11 the end.
    """
    plan = make_plan([Seg(policy=retrying(2, initial_interval_s=0.1)), Seg(after=[0])])
    world = World(plan)
    world.do(start(plan))
    [timer] = world.do(c.Completed(*key_of(world.ready()[0]), failed())).timers
    world.do(c.TimerFired("x", 0, (), timer.key.attempt))
    world.finish()
    return world


def test_unchanged_rules_replay_to_the_last_event():
    timeline = retried().witness.timeline("x")
    assert (timeline.exact_until, timeline.last, len(timeline.events)) == (None, 11, 11)


def test_another_delay_of_retries_is_noticed_at_the_failed_attempt(monkeypatch):
    world = retried()
    monkeypatch.setattr(failures, "retry_delay_s", lambda *_: 7.0)
    timeline = world.witness.timeline("x")
    assert (timeline.exact_until, timeline.last) == (4, 3)
    assert timeline.events[3].type == "attempt_failed"
    assert timeline.after(timeline.turn_of(3)).attempts[0].failures == 0


def test_a_rule_that_skips_a_step_that_ran_is_detected_at_exactly_that_event(monkeypatch):
    plan = make_plan([Seg(), Seg(after=[0]), Seg(after=[0])])
    world = World(plan)
    world.do(start(plan))
    world.finish()

    def nothing_is_live(t, x, program, scope, segment, live, *, by_default):
        propagate_resolution(t, x, program, scope, segment, (), by_default=False)

    for patch in patches_for(propagate_resolution, nothing_is_live):
        monkeypatch.setattr(*patch)
    timeline = world.witness.timeline("x")
    assert [event.type for event in timeline.events[4:6]] == ["step_completed", "step_scheduled"]
    assert (timeline.exact_until, timeline.last) == (6, 3)


def test_a_rule_that_leaves_the_end_out_is_noticed(monkeypatch):
    world = retried()
    for patch in patches_for(scope_done, lambda *_: None):
        monkeypatch.setattr(*patch)
    assert world.witness.timeline("x").exact_until == 11


def test_a_rule_that_raises_ends_the_timeline(monkeypatch):
    world = retried()
    for patch in patches_for(fire_timer, lambda *_: 1 / 0):
        monkeypatch.setattr(*patch)
    timeline = world.witness.timeline("x")
    assert (timeline.exact_until, timeline.last) == (5, 4)


# ---- contents of a recording


def timeline_from(world, parts):
    x = world.ended["x"]
    timeline = Timeline(
        RecordingSource(encode_execution(x), encode(world.state.definitions[x.plan].plan), b"", parts)
    )
    assert timeline.advance(100)
    return timeline


def test_parts_may_overlap_and_a_gap_or_damage_ends_the_recording_without_blaming_the_rule():
    world = retried()
    [moved] = world.witness.moved.values()
    assert timeline_from(world, parts_of(moved[2:]) + parts_of(moved[:3]) + parts_of(moved[1:2])).last == 11
    [rest] = parts_of(moved[2:])
    for parts in (
        parts_of(moved[3:]),
        [replace(rest, moves=rest.moves[:-3])],
        [replace(rest, moves=b"\x91\x01")],
    ):
        timeline = timeline_from(world, parts_of(moved[:2]) + parts)
        assert (timeline.last, timeline.exact_until) == (4, None)
    assert timeline_from(world, [rest]).last == 0


def test_values_that_the_record_has_are_not_in_the_recording_also_after_a_retry():
    plan = make_plan([Seg(), Seg(after=[0])])
    world = World(plan)
    world.do(start(plan, inputs=codec.encode("an input")))
    world.do(c.Completed(*key_of(world.ready()[0]), done(world.ready()[0], "a result")))
    world.finish(lambda _: failed())
    world.do(c.Revive("x", encode_execution(world.ended["x"]), "ann", "", ""))
    world.finish()
    [moved] = world.witness.moved.values()
    kept = encode_recorded_events([move for _, _, move in moved])
    assert (b"an input" in kept, b"a result" in kept) == (False, False)
    assert world.witness.check() == 5


def test_an_execution_started_below_the_feature_level_stays_unrecorded():
    plan = make_plan([Seg()])
    world = World(plan, level=1)
    world.do(start(plan))
    world.state.level = LEVEL_0_22
    world.finish()
    assert (world.ended["x"].recording, world.ended["x"].moves, world.witness.moved) == (0, 0, {})


def test_a_recording_uses_the_feature_level_and_limits_that_applied_at_the_time():
    plan = make_plan([Seg(), Seg(after=[0]), Seg(after=[1])])
    world = World(plan)
    world.do(start(plan))
    world.do(c.Completed(*key_of(world.ready()[0]), done(world.ready()[0])))
    world.state.level += 1
    world.do(c.Configure(Limits(journal_max=5)))
    world.finish()
    timeline = world.witness.timeline("x")
    noted = [turn.move.rules for turn in timeline.turns if hasattr(turn.move, "rules")]
    assert [(rules.level, rules.journal_max) for rules in noted] == [(19, 200_000), (20, 5)]
    assert (timeline.record.error.code, timeline.exact_until) == ("history_too_long", None)


def test_a_memory_error_is_not_blamed_on_the_rule(monkeypatch):
    world = retried()
    for patch in patches_for(fire_timer, lambda *_: bytearray(1 << 62)):
        monkeypatch.setattr(*patch)
    with pytest.raises(MemoryError):
        world.witness.timeline("x")


def test_ordinary_reports_add_no_recorded_events_even_on_a_freshly_started_replica():
    plan = make_plan([Seg(), Seg(after=[0]), Seg(after=[1])])
    world = World(plan)
    world.do(start(plan))
    world.state._rules = schema().state().rules()  # as it is after a load
    world.finish()
    assert (world.ended["x"].moves, world.ended["x"].journaled_reports, world.witness.check()) == (1, 3, 4)
