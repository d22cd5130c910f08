"""Replays of executions that were forked, have migrated, or were held at a breakpoint."""

from __future__ import annotations

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.state import decode_execution
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.replay import replay
from tests.bundles_rig import payload_of
from tests.features.breakpoints import holding
from tests.features.breakpoints.holding import Holding
from tests.features.forks.world import World, calc, flow, post, step, with_step


def again(reading, id, workflow=None):
    return replay(reading, id, ReplayChange(workflow=workflow and payload_of(workflow)))


def told(replayed):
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


def test_a_fork_from_any_event_replays_from_what_it_has_taken_over():
    world = World()
    origin = world.run(world.start(ORDER, {"n": 1}))
    for event in world.events(origin)[::2]:
        fork, _ = world.fork(origin, event.seq, inputs={"n": 5})
        replayed = again(world.reading, world.run(fork))
        assert told(replayed) == [], event
        assert decode_execution(replayed.sources()[fork].record).journal == world.executions[fork].journal


def test_a_change_of_a_fork_is_found_behind_what_it_has_taken_over_and_else_its_origin_is_named():
    world = World()
    origin = world.run(world.start(ORDER, {"n": 1}))
    fork = world.run(world.fork(origin, world.event(origin, "step_completed", "p"))[0])
    assert told(again(world.reading, fork, with_step(ORDER, post("z", "1")))) == [("asks_otherwise", "z")]
    for other in (with_step(ORDER, calc("a", "2")), flow([calc("a", "inputs.n")])):
        verdict = again(world.reading, fork, other).verdict
        assert (verdict.outcome, verdict.why.endswith(f"replay {origin}")) == ("not_replayed", True)


def test_a_fork_is_not_called_the_same_where_a_default_or_a_port_would_have_decided_otherwise():
    def branched(port, default):
        steps = [step("c", "condition", condition="inputs.n > 0"), post("p"), post("more"), post("z")]
        return flow(steps, "c.true>p>z", f"c.{port}>more", inputs={"n": {"default": default}})

    world = World()
    origin = world.run(world.start(branched("false", 1), {"n": 1}))
    fork = world.run(world.fork(origin, world.event(origin, "step_completed", "p"))[0])
    tried = branched("false", 1), branched("true", 1), branched("false", 0)
    outcomes = [again(world.reading, fork, each).verdict.outcome for each in tried]
    assert outcomes == ["same", "not_replayed", "not_replayed"]


async def test_an_execution_that_has_migrated_replays_as_the_same_and_a_change_is_found_on_either_side():
    steps = [calc("a", "1"), holding.post("p"), step("w", "wait_signal", name="go")]
    first, second = (
        flow([*steps, holding.post("q", "1")]),
        flow([*steps, calc("new", "2"), holding.post("q")]),
    )
    play = Holding(first, second)
    await play.begin()
    await play.migrate()
    play.send("go")
    await play.run()
    assert (play.sent, told(again(play.reading, "x"))) == ([("p", 1), ("q", 2)], [])
    assert told(again(play.reading, "x", with_step(second, calc("a", "7"))))[1] == ("asks_otherwise", "p")
    assert told(again(play.reading, "x", with_step(second, calc("new", "7"))))[1] == ("asks_otherwise", "q")


HELD = flow([calc("a", "1"), calc("b", "input + 1"), holding.post("p"), holding.post("q", "{{ input }}")])


@pytest.mark.parametrize("at", ["a", "b", "p", "q"])
@pytest.mark.parametrize("then", ["stays", "goes on", "expires", "is edited", "is skipped", "is cancelled"])
async def test_an_execution_that_was_held_replays_as_the_same_without_the_hold(at, then):
    play = Holding(HELD)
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
    replayed = again(play.reading, "x")
    x = decode_execution(replayed.sources()["x"].record)
    assert (told(replayed), x.status) == ([], play.x("x").status)
    assert x.status != "completed" or x.outputs == play.x("x").outputs
    assert not any("breakpoint" in (entry.text or "") for entry in x.journal)


async def test_a_change_behind_an_edited_input_sees_the_edited_one():
    play = Holding(HELD)
    play.add("p")
    await play.begin()
    await play.go_on(input=40)
    assert told(again(play.reading, "x", with_step(HELD, calc("a", "5")))) == [
        ("other_result", "a"),
        ("other_result", "b"),
    ]
    [difference] = again(
        play.reading, "x", with_step(HELD, holding.post("p", "{{ input + 1 }}"))
    ).verdict.differences
    assert [(each.place, each.was, each.would_be) for each in difference.fields] == [("body.got", 40, 41)]


async def test_a_step_that_is_held_through_a_migration_goes_on_as_it_did():
    second = with_step(HELD, holding.post("q", "2"))
    play = Holding(HELD, second)
    play.add("p")
    await play.begin()
    await play.migrate()
    await play.go_on(input=40)
    assert (play.sent, told(again(play.reading, "x"))) == ([("p", 40), ("q", "2")], [])
    assert told(again(play.reading, "x", with_step(HELD, holding.post("q", "3")))) == [
        ("asks_otherwise", "q")
    ]
