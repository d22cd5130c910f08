"""Replays of executions that were forked, migrated, or paused at a breakpoint."""

from __future__ import annotations

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import decode_execution
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.replay import replay
from tests.features.debugging.breakpoints import rig
from tests.features.debugging.breakpoints.rig import BreakpointRig
from tests.features.executions.forks.world import World, calc, flow, post, step, with_step
from tests.support.rigs.bundles_rig import payload_of


def replay_execution(reading, id, workflow=None):
    return replay(reading, id, ReplayChange(workflow=workflow and payload_of(workflow)))


def differences_of(replayed):
    assert replayed.verdict.why == ""
    return [(each.kind, each.step, *each.path) for each in replayed.verdict.differences]


ORDER = flow(
    [
        calc("a", "inputs.n"),
        post("p"),
        step("each", "for_each", items=[1, 2, 3]),
        calc("x", "item + node.a"),
        post("q"),
        post("z"),
    ],
    "a>p>each.item>x>q",
    "each.done>z",
)


def test_a_fork_from_any_event_replays_from_its_inherited_state():
    world = World()
    origin = world.run(world.start(ORDER, {"n": 1}))
    for event in world.events(origin)[::2]:
        fork, _ = world.fork(origin, event.seq, inputs={"n": 5})
        replayed = replay_execution(world.reading, world.run(fork))
        assert differences_of(replayed) == [], event
        assert decode_execution(replayed.sources()[fork].record).journal == world.executions[fork].journal


def test_a_change_after_the_fork_point_is_found_and_an_earlier_one_refers_to_the_source():
    world = World()
    origin = world.run(world.start(ORDER, {"n": 1}))
    fork = world.run(world.fork(origin, world.event(origin, "step_completed", "p"))[0])
    assert differences_of(replay_execution(world.reading, fork, with_step(ORDER, post("z", "1")))) == [
        ("asks_otherwise", "z")
    ]
    for other in (with_step(ORDER, calc("a", "2")), flow([calc("a", "inputs.n")])):
        verdict = replay_execution(world.reading, fork, other).verdict
        assert (verdict.outcome, verdict.why.endswith(f"replay {origin} instead")) == ("not_replayed", True)


def test_a_fork_is_not_replayed_if_a_default_or_port_would_change_its_inherited_part():
    def branched(port, default):
        steps = [step("c", "condition", condition="inputs.n > 0"), post("p"), post("more"), post("z")]
        return flow(steps, "c.true>p>z", f"c.{port}>more", inputs={"n": {"default": default}})

    world = World()
    origin = world.run(world.start(branched("false", 1), {"n": 1}))
    fork = world.run(world.fork(origin, world.event(origin, "step_completed", "p"))[0])
    tried = branched("false", 1), branched("true", 1), branched("false", 0)
    outcomes = [replay_execution(world.reading, fork, each).verdict.outcome for each in tried]
    assert outcomes == ["same", "not_replayed", "not_replayed"]


async def test_a_migrated_execution_replays_the_same_and_changes_on_either_side_are_found():
    steps = [calc("a", "1"), rig.post("p"), step("w", "wait_signal", name="go")]
    first, second = (
        flow([*steps, rig.post("q", "1")]),
        flow([*steps, calc("new", "2"), rig.post("q")]),
    )
    play = BreakpointRig(first, second)
    await play.begin()
    await play.migrate()
    play.send("go")
    await play.run()
    assert (play.sent, differences_of(replay_execution(play.reading, "x"))) == ([("p", 1), ("q", 2)], [])
    assert differences_of(replay_execution(play.reading, "x", with_step(second, calc("a", "7"))))[1] == (
        "asks_otherwise",
        "p",
    )
    assert differences_of(replay_execution(play.reading, "x", with_step(second, calc("new", "7"))))[1] == (
        "asks_otherwise",
        "q",
    )


BREAKPOINT_WORKFLOW = flow(
    [calc("a", "1"), calc("b", "input + 1"), rig.post("p"), rig.post("q", "{{ input }}")]
)


@pytest.mark.parametrize("at", ["a", "b", "p", "q"])
@pytest.mark.parametrize("then", ["stays", "goes on", "expires", "is edited", "is skipped", "is cancelled"])
async def test_an_execution_paused_at_a_breakpoint_replays_the_same_without_the_pause(at, then):
    play = BreakpointRig(BREAKPOINT_WORKFLOW)
    play.add(at)
    await play.begin()
    assert play.held() == [at]
    match then:
        case "goes on":
            await play.go_on()
        case "expires":
            await play.pass_time(4000)
        case "is edited":
            await play.go_on(input=40)
        case "is skipped":
            await play.skip(at, 40)
        case "is cancelled":
            play.do(c.Cancel("x", ""))
    replayed = replay_execution(play.reading, "x")
    x = decode_execution(replayed.sources()["x"].record)
    assert (differences_of(replayed), x.status) == ([], play.x("x").status)
    assert x.status != "completed" or x.outputs == play.x("x").outputs
    assert not any("breakpoint" in (entry.text or "") for entry in x.journal)


async def test_a_change_downstream_of_an_edited_input_sees_the_edited_value():
    play = BreakpointRig(BREAKPOINT_WORKFLOW)
    play.add("p")
    await play.begin()
    await play.go_on(input=40)
    assert differences_of(
        replay_execution(play.reading, "x", with_step(BREAKPOINT_WORKFLOW, calc("a", "5")))
    ) == [
        ("other_result", "a"),
        ("other_result", "b"),
    ]
    [difference] = replay_execution(
        play.reading, "x", with_step(BREAKPOINT_WORKFLOW, rig.post("p", "{{ input + 1 }}"))
    ).verdict.differences
    assert [(each.place, each.was, each.would_be) for each in difference.fields] == [("body.got", 40, 41)]


async def test_a_step_paused_at_a_breakpoint_across_a_migration_replays_the_same():
    second = with_step(BREAKPOINT_WORKFLOW, rig.post("q", "2"))
    play = BreakpointRig(BREAKPOINT_WORKFLOW, second)
    play.add("p")
    await play.begin()
    await play.migrate()
    await play.go_on(input=40)
    assert (play.sent, differences_of(replay_execution(play.reading, "x"))) == ([("p", 40), ("q", "2")], [])
    assert differences_of(
        replay_execution(play.reading, "x", with_step(BREAKPOINT_WORKFLOW, rig.post("q", "3")))
    ) == [("asks_otherwise", "q")]
