"""Tests which results a fork from an event reuses, and which steps it runs again."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Gate, encode_execution
from node.errors import Conflict, NotFound
from tests.features.executions.forks.world import World, calc, encoded, flow, names, post, step, with_step
from tests.transcripts import transcribed

ORDER = flow(
    [
        step("each", "for_each", items=[20, 30, 12, 40], max_concurrency=1),
        post("basket"),
        calc("discount", "input.got - inputs.voucher"),
        calc("total", "sum(input.results)"),
        post("charge"),
    ],
    "each.item>basket>discount",
    "each>total>charge",
)


def run_order(world):
    return world.run(world.start(ORDER, {"voucher": 15}))


def last(world, id):
    return len(world.events(id))


def test_new_inputs_apply_from_the_event_on_and_the_forecast_lists_readers_of_the_old_ones():
    world = World()
    origin = run_order(world)
    fork, forecast = world.fork(
        origin, world.event(origin, "step_started", "discount[2]"), inputs={"voucher": 5}
    )

    assert world.end(fork)[2]["each"]["results"] == [5, 15, 7, 35]
    assert world.sent_by(fork) == ["basket[3]", "charge"]
    assert not {each.key for each in world.sent if each.execution == fork} & {
        each.key for each in world.sent[:5]
    }
    events = [world.event(origin, "step_completed", name) for name in ("basket[3]", "charge")]
    assert forecast.lines == [
        transcribed("5", "discount[0]", "discount[1]", "voucher"),
        transcribed(
            "discount[2], basket[3], discount[3], each, total, charge · basket[3]",
            "charge",
            "events",
            events[0],
            events[1],
        ),
    ]


def test_fixing_the_second_step_of_a_loop_body_reuses_the_first_even_in_a_fork_of_the_fork():
    world = World()
    origin = run_order(world)
    fixed = with_step(ORDER, calc("discount", "max([input.got - inputs.voucher, 0])"))
    fork, forecast = world.fork(origin, last(world, origin), workflow=fixed)
    assert world.end(fork)[2]["total"] == 45
    assert names(forecast.kept) == [f"basket[{at}]" for at in range(4)]

    world.witness.latest.pop(world.executions[origin].recording)
    again, _ = world.fork(fork, last(world, fork), workflow=with_step(ORDER, calc("discount", "input.got")))
    assert world.end(again)[2]["total"] == 102
    assert world.sent_by(fork) == world.sent_by(again) == ["charge"]
    kept = {(each.step, each.path) for each in world.witness.timeline(again).results if each.how == "kept"}
    assert kept == {("basket", (at,)) for at in range(4)}


def test_a_changed_position_label_or_policy_causes_no_rerun():
    world = World()
    origin = run_order(world)
    moved = with_step(
        ORDER, post("charge", label="Pay", policy={"timeout_s": 5}) | {"position": {"x": 1, "y": 2}}
    )
    fork, forecast = world.fork(origin, last(world, origin), workflow=moved)
    assert (world.executions[fork].status, forecast.lines[1]) == ("completed", transcribed())


@pytest.mark.parametrize("at", ["step_started", "execution_completed"])
def test_a_result_can_be_supplied_for_one_iteration(at):
    world = World()
    origin = run_order(world)
    event = world.event(origin, at, "discount[2]" if at == "step_started" else None)
    fork, _ = world.fork(origin, event, results={"discount[2]": 0})
    assert world.end(fork)[2]["each"]["results"] == [5, 15, 0, 25]
    assert "basket[2]" not in world.sent_by(fork)


def test_no_result_is_given_to_a_step_that_is_not_reached():
    world = World()
    origin = run_order(world)
    with pytest.raises(Conflict, check=transcribed("discount[3]")):
        world.make(origin, world.event(origin, "step_started", "discount[2]"), results={"discount[3]": 0})
    with pytest.raises(NotFound, check=transcribed()):
        world.make(origin, 999)


def test_a_supplied_result_selects_its_branch_again():
    world = World()
    steps = [step("big", "condition", condition="1 > 2"), post("yes", "y"), post("no", "n")]
    origin = world.run(world.start(flow(steps, "big.true>yes", "big.false>no")))
    fork, _ = world.fork(origin, last(world, origin), results={"big": {"path": "true"}})
    assert sorted(world.end(fork)[2]) == ["big", "yes"]


def test_a_finished_wait_is_not_repeated_when_another_step_of_its_task_is_fixed():
    world = World()
    workflow = flow([step("go", "wait_signal", name="go"), calc("use", "input.payload.missing")])
    origin = world.run(world.start(workflow))
    world.do(c.Signal(origin, "go", encoded({"n": 7})))
    assert world.end(origin)[0] == "failed"
    fork, _ = world.fork(
        origin, last(world, origin), workflow=with_step(workflow, calc("use", "input.payload.n"))
    )
    assert world.end(fork)[2]["use"] == 7
    assert [each.step for each in world.events(fork) if each.type == "step_completed"] == ["go", "use"]


@pytest.mark.parametrize(
    ("data", "left_s"), [({"duration": "100s"}, 70), ({"until": "2027-01-15T09:00:00Z"}, 2570)]
)
def test_a_relative_wait_has_its_remaining_time_and_an_absolute_one_its_deadline(data, left_s):
    world = World()
    steps = [calc("start", "1"), step("nap", "delay", **data), step("go", "wait_signal", name="go")]
    origin = world.run(world.start(flow(steps, "start>nap", "start>go")), timers=False)
    world.now += 30
    world.do(c.Signal(origin, "go", encoded(1)))
    world.now += 1000
    began, (fork, _) = world.now, world.fork(origin, world.event(origin, "signal_received"))
    assert world.end(fork)[0] == "completed"
    assert world.now - began == pytest.approx(left_s)


def test_a_fork_inherits_unread_signals_but_not_later_ones():
    world = World()
    steps = [step("nap", "delay", duration="1s"), *[step(id, "wait_signal", name=id) for id in "ab"]]
    origin = world.start(flow(steps))
    for name in "ab":
        world.do(c.Signal(origin, name, encoded(name)))
    assert world.end(origin)[0] == "completed"
    fork = world.run(world.fork(origin, world.event(origin, "signal_received"))[0])
    assert (world.executions[fork].status, world.results(fork)["a"]["payload"]) == ("", "a")


def test_failure_counts_carry_over_but_an_exhausted_step_gets_all_its_attempts():
    world = World(status=lambda name, tries: 503)
    origin = world.run(world.start(flow([post("pay", "x", policy={"retry": {"max_attempts": 3}})])))
    for event, tries in ((world.event(origin, "attempt_failed"), 2), (last(world, origin), 3)):
        assert len(world.sent_by(world.run(world.fork(origin, event)[0]))) == tries


def test_a_dead_letter_runs_again_and_an_edited_input_is_kept():
    world = World(status=lambda name, tries: 200 if len(world.sent) > 1 else 400)
    steps = [calc("sum", "80"), post("pay", policy={"on_exhausted": "dead_letter"})]
    origin = world.run(world.start(flow(steps)), timers=False)
    world.do(c.RedriveDeadLettersCommand([1], encoded(800)))
    for event, paid in (("step_dead_lettered", 80), ("dead_letter_redriven", 800)):
        fork, _ = world.fork(origin, world.event(origin, event))
        assert world.end(fork)[2]["pay"] == {"got": paid}


COUNTING = [
    calc("ten", "10"),
    step("keep", "variable", var_name="rate", var_op="set"),
    post("tell", "x"),
    step("one", "counter", counter_op="increment"),
    calc("use", "[variables.rate * context.by, input.value]"),
]


def test_variables_are_as_they_were_and_context_has_the_new_inputs():
    world = World()
    origin = world.run(world.start(flow(COUNTING), {"by": 2}))
    fork, _ = world.fork(origin, world.event(origin, "step_completed", "tell"), inputs={"by": 3})
    assert (world.end(fork)[2]["use"], world.sent_by(fork)) == ([30, 1], [])


def test_missing_shared_state_is_recomputed_but_never_by_repeating_a_write():
    world = World()
    origin = world.run(world.start(flow(COUNTING), {"by": 2}))
    more = flow([*COUNTING, step("two", "counter", counter_op="increment")])
    fork, _ = world.fork(origin, last(world, origin), workflow=more)
    assert (world.end(fork)[2]["two"]["value"], world.sent_by(fork)) == (2, [])

    short = world.run(world.start(flow(COUNTING[:3]), {"by": 2}))
    with pytest.raises(Conflict, check=transcribed("tell", "keep")):
        world.make(short, last(world, short), workflow=flow(COUNTING))


def test_a_fork_obeys_the_concurrency_limit_like_a_new_start():
    world = World()
    steps = [post("first", "x"), step("go", "wait_signal", name="go")]
    origin = world.run(world.start(flow(steps, policy={"concurrency": {"max": 1}})))
    fork, _ = world.fork(origin, last(world, origin))
    assert world.executions[fork].gate == Gate.SLOT
    for id in (origin, fork):
        world.do(c.Signal(id, "go", encoded(1)))
        assert world.end(id)[0] == "completed"
    assert world.sent_by(fork) == []
    world.witness.check()

    strict = world.run(world.start(flow(steps, policy={"concurrency": {"max": 1, "on_full": "reject"}})))
    assert world.try_fork(strict, 1)[0].code == "overloaded"


def test_a_paused_fork_does_nothing_until_it_is_resumed():
    world = World()
    origin = run_order(world)
    fork, _ = world.fork(origin, world.event(origin, "step_started", "discount[2]"), paused=True)
    assert (world.end(fork)[0], world.sent_by(fork)) == ("", [])
    world.do(c.Resume(fork, "", "", ""))
    assert world.end(fork) == world.end(origin)


def test_a_failed_fork_can_be_retried_and_then_forked_from_the_retry():
    world = World(status=lambda name, tries: 400 if (name, tries) == ("basket[3]", 1) else 200)
    origin = run_order(world)
    fork = world.run(world.fork(origin, world.event(origin, "step_started", "discount[2]"))[0])
    world.do(c.Revive(fork, encode_execution(world.executions[fork]), "", "", ""))
    assert world.end(fork)[2]["total"] == 42
    assert world.sent_by(fork) == ["basket[3]", "basket[3]", "charge"]
    world.status = lambda name, tries: 200
    again, _ = world.fork(fork, world.event(fork, "execution_retried"))
    assert (world.end(again), world.sent_by(again)) == (world.end(fork), ["basket[3]", "charge"])


def test_results_too_large_for_the_history_and_recording_are_still_reused():
    world = World()
    origin = run_order(world)
    at = world.event(origin, "step_started", "discount[2]")
    fork, _ = world.fork(origin, at, entries_max=1, bytes_max=1)
    again, _ = world.fork(world.run(fork), world.event(fork, "step_completed", "discount[2]"))
    assert world.end(fork) == world.end(again) == world.end(origin)
    assert world.sent_by(fork) == world.sent_by(again) == ["basket[3]", "charge"]


def test_an_early_approval_does_not_count_for_other_inputs():
    world = World()
    steps = [step("nap", "delay", duration="1s"), step("ok", "approval", name="ok")]
    origin = world.start(flow(steps), {"sum": 1})
    world.do(c.Signal(origin, "ok", encoded({"approved": True, "by": "ann"})))
    assert world.end(origin)[0] == "completed"
    at = world.event(origin, "signal_received")
    assert world.end(world.fork(origin, at)[0])[0] == "completed"
    assert world.end(world.fork(origin, at, inputs={"sum": 9})[0])[0] == ""


def test_retrying_the_loop_of_a_fork_does_not_repeat_the_write_of_a_failed_iteration():
    refused = {"late[0]", "late[2]"}
    world = World(status=lambda name, tries: 400 if name in refused else 200)
    each = step("each", "for_each", items=[1, 2, 3], max_concurrency=1, tolerated_failures=1)
    origin = world.run(world.start(flow([each, post("pay"), post("late")], "each.item>pay>late")))
    fork = world.run(world.fork(origin, world.event(origin, "step_completed", "pay[1]"))[0])
    refused.clear()
    world.do(c.Revive(fork, encode_execution(world.executions[fork]), "", "", ""))
    assert world.end(fork)[0] == "completed"
    assert [name for name in world.sent_by(fork) if name.startswith("pay")] == ["pay[2]"]
    world.witness.check()


def test_an_empty_workflow_can_be_the_source_or_target_of_a_fork():
    world = World()
    empty = {"nodes": [], "edges": []}
    assert world.end(world.fork(world.start(empty), 1)[0]) == ("completed", None, {})
    assert world.end(world.fork(run_order(world), 9, workflow=empty)[0]) == ("completed", None, {})
