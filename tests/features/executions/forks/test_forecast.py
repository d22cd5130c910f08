"""Tests that a dry run lists a repeated write even if the origin's history has no response to it."""

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.executions.execution import encode_execution
from node.language.messages import SegmentResult, StepError
from tests.features.executions.forks.world import World, calc, flow, names, post, step

PAYS = flow([step("each", "for_each", items=[1]), calc("sum", "1"), post("pay")], "each.item>sum>pay")


def cut_recording(world, id, moves):
    del world.witness.moved[world.executions[id].recording][moves:]


@pytest.mark.parametrize("is_recorded", [True, False])
def test_a_write_that_was_running_when_the_origin_was_terminated_is_listed(is_recorded):
    world = World()
    origin = world.run(world.start(PAYS), turns=1)
    world.do(c.Terminate(origin, "", "", ""))
    if not is_recorded:
        cut_recording(world, origin, 1)
    assert names(world.make(origin, 2).forecast.writes_again) == ["pay[0]"]


def test_a_write_that_was_paused_when_the_origin_was_terminated_is_not_listed():
    world = World()
    origin = world.start(PAYS)
    world.do(c.Pause(origin, "", "", ""))
    world.do(c.Terminate(world.run(origin), "", "", ""))
    assert world.make(origin, 2).forecast.writes_again == []


def test_a_write_that_was_stopped_when_the_origin_was_cancelled_is_listed():
    world = World()
    origin = world.run(world.start(PAYS), turns=1)
    [ready], _ = outstanding(world.state)
    world.do(c.Cancel(origin, ""))
    stopped = SegmentResult({}, (), None, {}, StepError("cancelled", "stopped", None))
    world.do(c.Completed(origin, ready.attempt.segment, (0,), ready.attempt.number, stopped))
    assert names(world.make(origin, 2).forecast.writes_again) == ["pay[0]"]


def test_writes_in_a_summarized_loop_beyond_the_end_of_the_recording_are_listed():
    world = World()
    world.state.limits = replace(world.state.limits, journal_max=100)
    each = step("each", "for_each", items=[*range(60)], max_concurrency=1)
    origin = world.run(world.start(flow([each, post("pay")], "each.item>pay")))
    cut_recording(world, origin, 10)
    fork, forecast = world.fork(origin, world.witness.timeline(origin).last)
    assert names(forecast.writes_again) == sorted(world.sent_by(world.run(fork))) != []


def test_the_reminders_of_an_approval_that_is_requested_again_are_listed():
    world = World()
    boss = step("boss", "approval", timeout="25m", remind="10m")
    origin = world.run(world.start(flow([boss, post("nag")], "boss.remind>nag")))
    fork, forecast = world.fork(origin, world.event(origin, "step_waiting"))
    assert names(forecast.writes_again) == sorted(world.sent_by(world.run(fork))) != []
    assert world.fork(origin, len(world.events(origin)))[1].runs == []


def test_writes_in_a_loop_whose_result_was_inherited_from_another_fork_are_listed():
    world = World()
    steps = [step("each", "for_each", items=[1]), post("pay"), post("tell", "x")]
    first = world.executions[world.run(world.start(flow(steps, "each.item>pay", "each>tell")))]
    x = build_fork(
        first, world.state.definitions[first.plan].program, "tell", id="f", inputs=None, results={}
    )
    world.do(c.Fork(x.id, encode_execution(x), "tell", x.tenant, "", ""))
    fork, forecast = world.fork(world.run(x.id), 3)
    assert world.sent_by(world.run(fork)) == ["pay[0]", "tell"]
    assert names(forecast.writes_again) == ["pay", "tell"]
