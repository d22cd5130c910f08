"""Tests how the state machine and the runner together handle a step that is paused at a breakpoint."""

from __future__ import annotations

import pytest

from node.coordinator.leader.operations.approval_bypass import check_no_downstream_approval, check_skip
from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.errors import Conflict
from node.features.debugging.breakpoints import table as rows
from node.features.debugging.breakpoints.state import ExtendBreakpoint
from node.features.debugging.breakpoints.table import BREAKPOINTS
from node.features.debugging.recordings.evaluation import EvaluateJob
from node.features.debugging.recordings.forks.started_steps import steps_started_in
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.language import codec
from node.language.messages import BREAKPOINT, SegmentResult, Wait, try_number_of
from tests.features.debugging.breakpoints.rig import BreakpointRig, post
from tests.features.workflows.migrations.driver import DEAD_LETTER, OWN_SEGMENT, TENANT, delay, signal, value
from tests.support.rigs.classified_data import flow, step
from tests.transcripts import transcribed

ORDER = flow(
    value("price", "{total: inputs.total}"), post("charge", "{{ input.total }}"), edges="price>charge"
)
"""A workflow whose two steps run in one task."""
EACH = step("each", "for_each", items="{{ inputs.items }}", max_concurrency=8)
LOOP = flow(EACH, post("ship"), edges="each.item>ship")


@pytest.fixture
def holding():
    made = []

    def make(*workflows):
        made.append(BreakpointRig(*workflows))
        return made[-1]

    yield make
    for play in made:
        play.witness.check()


def evaluate_in(play, expression, **place):
    return codec.decode(play.reading.ask(EvaluateJob("x", expression, **place)).value)


async def test_a_step_pauses_if_the_condition_is_true_and_sends_once_when_continued(holding):
    play = holding(ORDER)
    id = play.add("charge", "input.total > 1000")
    await play.begin("small", total=12)
    await play.begin(total=1200)
    assert (play.sent, play.x("small").status, play.view().status) == (
        [("charge", 12)],
        "completed",
        "waiting",
    )
    assert [(each.id, each.waits_for) for each in play.view().steps] == [
        ("price", None),
        ("charge", f"breakpoint {id}"),
    ]
    assert evaluate_in(play, "input.total", step="charge") == 1200
    assert ("charge", ()) not in steps_started_in(play.witness.timeline("x")), (
        "a fork would not send it again"
    )
    await play.go_on(key="once")
    assert (play.sent[1:], play.keys[1:], play.x().status) == ([("charge", 1200)], ["x:charge"], "completed")
    assert try_number_of(play.tasks[-1].attempt) == 1
    assert [each.type for each in play.events() if each.step == "charge"] == [
        "step_waiting",
        "step_continued",
        "step_started",
        "step_completed",
    ]


async def test_a_breakpoint_does_not_affect_other_branches_workflows_or_tenants(holding):
    play = holding(flow(post("a", 1), post("b", 2), post("after", 3), edges="b>after"))
    play.add("a")
    play.add("b", workflow="other")
    play.add("b", tenant="other")
    await play.begin()
    assert (play.held(), play.sent) == (["a"], [("b", 2), ("after", 3)])
    assert sum(task.stops is not None for task in play.tasks) == 1


async def test_a_breakpoint_pauses_executions_up_to_its_limit_and_lets_the_others_pass(holding):
    play = holding(ORDER)
    play.add("charge", most=2)
    for number in range(5):  # All are dispatched before any is paused.
        play.start(f"x{number}", total=number)
    while play.ready:
        await play._hand_out(play.ready.pop())
    await play.rest()
    assert (len(play.state.executions), len(play.sent)) == (2, 3)
    await play.begin("late", total=9)
    assert (play.x("late").status, play.tasks[-1].stops) == ("completed", None)
    await play.go_on(next(iter(play.state.executions)))
    await play.begin(total=7)
    assert play.held() == ["charge"]


async def test_a_breakpoint_expires_and_can_be_extended_up_to_a_day(holding):
    play = holding(ORDER)
    id = play.add("charge", for_s=60)
    await play.begin(total=1)
    await play.pass_time(50)
    assert play.do(ExtendBreakpoint(TENANT, id, 1.0, ())).expires_at == play.now + 10
    assert play.do(ExtendBreakpoint(TENANT, id, 86_400.0, ())).expires_at == play.now + 86_350
    await play.pass_time(86_349)
    assert play.held() == ["charge"]
    play.timers = dict.fromkeys(outstanding(play.state)[1])  # Rebuild the timers as a new leader does.
    await play.pass_time(1)
    assert (play.sent, play.x().status, dict(BREAKPOINTS.of(play.state))) == (
        [("charge", 1)],
        "completed",
        {},
    )
    assert [each.detail for each in play.events() if each.type == "step_continued"] == [
        {"breakpoint": id, "ended": "expired"}
    ]


async def test_a_step_with_two_breakpoints_continues_when_the_last_is_removed(holding):
    play = holding(ORDER)
    first, second = play.add("charge"), play.add("charge")
    await play.begin(total=1)
    await play.remove(first)
    assert (play.held(), play.view().steps[1].waits_for) == (["charge"], f"breakpoint {second}")
    await play.remove(second)
    assert (play.sent, dict(BREAKPOINTS.of(play.state))) == ([("charge", 1)], {})


async def test_the_number_of_breakpoints_per_tenant_is_limited(holding):
    play = holding(ORDER)
    for _ in range(rows.breakpoints_max + 1):
        play.add("charge")
    assert "breakpoints_max" in play.machine.fx.answers[0].message
    play.add("charge", tenant="other")
    assert len(BREAKPOINTS.of(play.state)) == rows.breakpoints_max + 1


@pytest.mark.parametrize(
    ("when", "problem"),
    [
        ("input.totl > 1", transcribed("totl")),
        ("input.total", transcribed()),
        ("range(0, 2000).map(a => range(0, 2000).map(b => b)) == []", transcribed()),
        ("link('go') == ''", transcribed()),
    ],
)
async def test_a_condition_that_cannot_be_evaluated_pauses_nothing(holding, when, problem):
    play = holding(ORDER)
    play.add("charge", when)
    await play.begin(total=1)
    assert play.x().status == "completed"
    assert play.problems()[0] == problem


async def test_a_condition_reads_earlier_results_and_variables_that_its_step_is_not_given(holding):
    keep = step("keep", "variable", OWN_SEGMENT, var_name="limit", var_op="set")
    play = holding(
        flow(
            value("first", "5", OWN_SEGMENT),
            keep,
            value("mid", "1", OWN_SEGMENT),
            post("send"),
            edges="first>keep keep>mid mid>send",
        )
    )
    play.add("send", "node.first == 5 && variables.limit == 5 && input == 1")
    await play.begin()
    assert (play.held(), play.problems()) == (["send"], [])


async def test_in_language_version_1_earlier_steps_change_the_shared_state_once(holding):
    count = [step(id, "counter", counter_op="increment") for id in ("one", "two")]
    pause = step("pause", "delay", duration="1s")
    old = flow(
        *count, pause, step("three", "counter", counter_op="increment"), edges="one>two two>pause pause>three"
    )
    play = holding(old | {"language": 1})
    play.add("two", "input.value == 1")
    await play.begin()
    assert play.held() == ["two"]
    assert (await play.go_on(input=3)).message == transcribed(1)
    await play.go_on()
    await play.run()
    assert play.results()["three"]["value"] == 3
    assert codec.decode(play.reading.ask(StateAtEventJob("x")).state)["counter"] == 3


async def test_a_waiting_step_pauses_once_and_signals_do_not_release_the_breakpoint(holding):
    play = holding(flow(signal("go"), value("then", "input.payload"), edges="go>then"))
    id = play.add("go")
    play.add("then")
    await play.begin()
    for name in (id, BREAKPOINT, "continue"):
        play.send(name)
    await play.rest()
    assert play.held() == ["go"]
    await play.go_on()
    assert play.view().steps[0].waits_for == "signal go"
    assert isinstance(await play.go_on(), CommandRefused)
    play.add("go")
    play.send("go", 7)
    await play.rest()
    assert play.held() == ["then"]
    await play.go_on()
    assert (play.x().status, play.results()["then"]) == ("completed", 7)


async def test_a_signal_that_arrives_while_its_step_is_paused_is_buffered(holding):
    play = holding(flow(signal("go")))
    play.add("go")
    await play.begin()
    play.send("go", 7)
    await play.go_on()
    assert play.results()["go"]["payload"] == 7


async def test_loops_and_sub_workflows_pause_before_they_start_but_not_when_they_end(holding):
    play = holding(
        flow(EACH, step("child", "sub_workflow", workflow_id="inner", inputs={}), edges="each.item>child")
    )
    play.register(flow(post("inner", 1)), id="inner")
    play.add("each")
    play.add("child")
    await play.begin(items=[1])
    assert play.held() == ["each"]
    await play.go_on()
    assert (play.held(), play.sent) == (["child[0]"], [])
    await play.go_on()
    assert (play.x().status, play.sent) == ("completed", [("inner", 1)])


async def test_a_retry_passes_a_breakpoint_that_already_paused_it_but_stops_at_a_new_one(holding):
    play = holding(flow(post("send", 1, {"policy": {"retry": {"max_attempts": 2}}})))
    play.answers = [503, 503]
    await play.begin("early")
    play.add("send")
    await play.begin()
    await play.go_on()
    await play.pass_time(5)
    assert (play.x().status, play.held("early")) == ("completed", ["send"])
    await play.go_on("early")
    assert (play.x("early").status, play.keys.count("early:send")) == ("completed", 2)


async def test_paused_iterations_count_as_one_execution_and_are_limited(holding, monkeypatch):
    monkeypatch.setattr(rows, "held_rounds_max", 3)
    play = holding(LOOP)
    play.add("ship", "item > 1", most=1)
    await play.begin(items=[1, 2, 3, 4, 5])
    assert (len(play.held()), len(play.sent)) == (3, 2)
    assert (await play.go_on(input=9)).message == transcribed("step", "path")
    path = (int(play.held()[0][5]),)
    await play.go_on(path=path, input=9)
    assert (len(play.held()), play.sent[-1]) == (2, ("ship", 9))
    await play.go_on()
    assert (play.x().status, len(play.sent)) == ("completed", 5)
    assert evaluate_in(play, "item", step="ship", path=path) == 9


async def test_each_step_of_a_task_gets_its_edited_input_and_the_write_gets_a_new_key(holding):
    steps = value("a", "1"), value("b", "input + node.a"), value("c", "input > 10 ? input : 0"), post("send")
    play = holding(flow(*steps, edges="a>b b>c c>send"))
    for id in ("b", "send"):
        play.add(id)
    await play.begin()
    await play.go_on(input=20)
    assert (play.held(), evaluate_in(play, "input", step="send")) == (["send"], 40)
    await play.go_on(input="other")
    assert (play.sent, play.keys) == ([("send", "other")], ["x:send:r2"])
    assert {id: play.results()[id] for id in "abc"} == {"a": 1, "b": 40, "c": 40}
    shown = {id: play.reading.ask(StateAtEventJob("x", step=id)).step_values for id in ("b", "c", "send")}
    assert {id: (codec.decode(each.got[0].value), each.edited) for id, each in shown.items()} == {
        "b": (20, True),
        "c": (40, False),
        "send": ("other", True),
    }


async def test_an_edited_input_applies_after_a_port_and_to_a_resulting_dead_letter(holding):
    check = step("check", "condition", condition="inputs.total > 5")
    play = holding(flow(check, post("send", beside=DEAD_LETTER), edges="check.true>send"))
    play.add("send")
    play.answers = [400]
    await play.begin(total=7)
    await play.go_on(input=3)
    assert evaluate_in(play, "input", step="send") == 3
    play.do(c.RedriveDeadLettersCommand(list(play.state.deadletters.letters)))
    await play.rest()
    assert (play.sent, play.x().status) == ([("send", 3)] * 2, "completed")


async def test_an_input_is_refused_where_no_single_value_feeds_the_step(holding):
    play = holding(flow(value("a"), value("b"), post("join"), edges="a>join b>join"))
    play.add("a")
    play.add("join")
    await play.begin()
    assert (await play.go_on(input=1)).message == transcribed()
    assert (await play.go_on(step="join")).message == transcribed()
    await play.go_on(key="k")
    await play.go_on(key="k")
    assert (await play.go_on(input=1)).message == transcribed()


@pytest.mark.parametrize(
    ("held", "given", "sent"),
    [("a", 9, [("send", 10)]), ("b", 5, [("send", 5)]), ("send", "done", []), ("last", 0, [("send", 2)])],
)
async def test_any_paused_step_can_be_skipped(holding, held, given, sent):
    steps = value("a"), value("b", "input + 1"), post("send"), value("last", "node.send", OWN_SEGMENT)
    play = holding(flow(*steps, edges="a>b b>send send>last"))
    play.add(held)
    await play.begin()
    if held == "a":
        assert (await play.skip("send", 0)).message == transcribed()
    await play.skip(held, given)
    assert (play.sent, play.results()[held], play.x().status) == (sent, given, "completed")
    assert [id for id, status in play.statuses().items() if status != "completed"] == [held]
    assert evaluate_in(play, f"node.{held}") == given


APPROVAL_WORKFLOW = flow(step("boss", "approval"))
BIG = step("big", "condition", condition="input > 0")
THROUGH_A_CHILD = step("boss", "sub_workflow", workflow_id="asks")


@pytest.mark.parametrize("boss", [*APPROVAL_WORKFLOW["nodes"], THROUGH_A_CHILD])
async def test_steps_that_lead_to_an_approval_or_bypass_it_cannot_be_edited_or_skipped(holding, boss):
    steps = value("price"), BIG, boss
    edges = "price>big big.true>boss big.false>direct"
    play = holding(flow(*steps, post("direct"), value("a"), post("other"), edges=f"{edges} a>other"))
    play.register(APPROVAL_WORKFLOW, id="asks")
    play.add("big")
    play.add("other")
    await play.begin()
    number = play.state.definitions[play.x().plan].plan.step_ids.index
    with pytest.raises(Conflict, check=transcribed("boss")):
        check_no_downstream_approval(play.state, play.x(), number("big"))
    with pytest.raises(Conflict, check=transcribed()):
        check_skip(play.state, play.x(), number("big"), ())
    check_no_downstream_approval(play.state, play.x(), number("other"))
    check_skip(play.state, play.x(), number("other"), ())


@pytest.mark.parametrize(
    ("steps", "edges", "workflow", "held"),
    [
        ((value("a"), THROUGH_A_CHILD), "a>boss", "w", "boss"),
        ((EACH, post("ship"), *APPROVAL_WORKFLOW["nodes"]), "each.item>ship each>boss", "w", "ship"),
        (
            (step("a", "sub_workflow", workflow_id="order"), *APPROVAL_WORKFLOW["nodes"]),
            "a>boss",
            "order",
            "price",
        ),
    ],
)
async def test_the_edit_check_finds_approvals_in_a_child_after_a_loop_and_in_the_parent(
    holding, steps, edges, workflow, held
):
    play = holding(flow(*steps, edges=edges))
    play.register(APPROVAL_WORKFLOW, id="asks")
    play.register(ORDER, id="order")
    id = play.add(held, workflow=workflow)
    await play.begin(items=[1])
    [x] = map(play.x, BREAKPOINTS.of(play.state).paused_attempts[TENANT, id])
    with pytest.raises(Conflict, check=transcribed("boss")):
        check_no_downstream_approval(play.state, x, play.state.definitions[x.plan].plan.step_ids.index(held))


@pytest.mark.parametrize(
    ("steps", "edges"), [((THROUGH_A_CHILD,), ""), ((EACH, THROUGH_A_CHILD), "each.item>boss")]
)
async def test_a_step_that_would_start_an_approval_cannot_be_skipped_while_paused(holding, steps, edges):
    play = holding(flow(*steps, edges=edges))
    play.register(APPROVAL_WORKFLOW, id="asks")
    play.add(steps[0]["id"])
    await play.begin(items=[1])
    number = play.state.definitions[play.x().plan].plan.step_ids.index(steps[0]["id"])
    with pytest.raises(Conflict, check=transcribed()):
        check_skip(play.state, play.x(), number, ())
    play.do(c.Pause("x", "ann", "", ""))
    await play.go_on()
    with pytest.raises(Conflict, check=transcribed()):
        check_skip(play.state, play.x(), number, ())
    play.do(c.Resume("x", "ann", "", ""))
    await play.rest()
    check_skip(play.state, play.x(), number, ())  # From here on, the child's approvers decide.


async def test_the_timeout_is_suspended_while_any_step_waits_for_a_person(holding):
    play = holding(flow(post("a", 1), post("b", 2, DEAD_LETTER), delay("long"), edges="a>long"))
    play.add("a")
    play.answers = [400]
    play.do(c.Start("x", play.plan(1), "w", 1, None, 0, {}, TENANT, 60.0))
    await play.pass_time(10)
    play.do(c.RedriveDeadLettersCommand(list(play.state.deadletters.letters)))
    await play.pass_time(1000)
    await play.go_on()
    await play.pass_time(49)
    assert not play.x().status
    await play.pass_time(1)
    assert play.x().error.code == "timeout"


async def test_a_paused_step_releases_its_slot_rate_limit_and_write_window(holding):
    limits = {"policy": {"concurrency": {"max": 1}, "rate": {"per_second": 0.1}}}
    play = holding(flow(post("send", "{{ inputs.n }}", limits)))
    play.add("send", "inputs.n == 1")
    await play.begin(n=1)
    assert not play.state.granted
    await play.begin("next", n=2)
    assert play.sent == [("send", 2)]
    await play.go_on()
    assert play.x().attempts[0].stage == Stage.RATE
    await play.pass_time(10)
    assert play.x().status == "completed"


@pytest.mark.parametrize("end", [c.Cancel("x", ""), c.Terminate("x", "ann", "", "")])
async def test_ending_an_execution_releases_it_from_its_breakpoints(holding, end):
    play = holding(LOOP)
    play.add("ship")
    await play.begin(items=[1, 2])
    await play.go_on(path=(0,), input=5)
    play.do(end)
    assert (play.state.executions, BREAKPOINTS.of(play.state).paused_attempts, play.sent) == (
        {},
        {},
        [("ship", 5)],
    )


async def test_a_manual_pause_outlasts_the_breakpoint_and_a_retry_stops_there_again(holding):
    play = holding(ORDER)
    play.add("charge")
    play.answers = [400]
    await play.begin(total=1)
    play.do(c.Pause("x", "ann", "", ""))
    await play.go_on(input={"total": 2})
    assert play.sent == []
    play.do(c.Resume("x", "ann", "", ""))
    await play.rest()
    play.do(c.Revive("x", encode_execution(play.x()), "ann", "", ""))
    await play.rest()
    assert (play.sent, play.held()) == ([("charge", 2)], ["charge"])
    assert evaluate_in(play, "input.total", step="charge") == 1


async def test_a_deleted_workflow_retains_its_breakpoints_like_its_executions(holding):
    play = holding(ORDER)
    play.add("charge", for_s=5)
    await play.begin(total=1)
    play.do(c.DeleteWorkflow("w"))
    assert play.held() == ["charge"]
    await play.pass_time(5)
    assert play.x().status == "completed"


async def test_a_step_stays_paused_after_a_migration_unless_the_new_version_lacks_it(holding):
    price, _ = ORDER["nodes"]
    fixed = flow(value("new"), price, post("charge", "{{ input.total * 2 }}"), edges="price>charge")
    play = holding(ORDER, fixed, flow(price, post("pay", "{{ input.total }}"), edges="price>pay"))
    play.add("charge", most=2)
    await play.begin(total=1)
    await play.begin("y", total=5)
    assert (await play.migrate(2)).moved == 1
    assert (play.held(), evaluate_in(play, "input.total", step="charge")) == (["charge"], 1)
    await play.migrate(3, "y")
    await play.go_on()
    assert sorted(play.sent) == [("charge", 2), ("pay", 5)]


async def test_migrating_to_a_version_that_ends_before_the_paused_step_ends_the_execution(holding):
    price = value("price", "1", OWN_SEGMENT)
    play = holding(flow(price, post("charge"), edges="price>charge"), flow(price))
    play.add("charge")
    await play.begin()
    await play.migrate(2)
    assert (play.x().status, play.sent, BREAKPOINTS.of(play.state).paused_counts) == ("completed", [], {})


async def test_iterations_stay_paused_through_a_migration(holding):
    play = holding(LOOP, flow(value("a"), *LOOP["nodes"], edges="each.item>ship"))
    play.add("ship")
    await play.begin(items=[1, 2])
    await play.migrate(2)
    await play.rest()
    assert (play.held(), play.sent) == (["ship[0]", "ship[1]"], [])
    await play.go_on()
    assert play.x().status == "completed"


async def test_a_pending_skip_survives_a_migration(holding):
    price, _ = ORDER["nodes"]
    play = holding(
        ORDER,
        flow(price, post("charge", 0), edges="price>charge"),
        flow(value("a"), *ORDER["nodes"], edges="price>charge"),
    )
    play.add("charge")
    await play.begin(total=1)
    play.do(c.Pause("x", "ann", "", ""))
    await play.skip("charge", "done")
    assert ((await play.migrate(2)).moved, (await play.migrate(3)).moved) == (0, 1)
    play.do(c.Resume("x", "ann", "", ""))
    await play.rest()
    assert (play.x().status, play.sent) == ("completed", [])


async def test_a_runner_cannot_stop_before_the_same_step_for_ever(holding):
    play = holding(ORDER)
    play.start(total=1)
    stops = SegmentResult({}, (), None, {}, None, Wait(1, BREAKPOINT, name="bp-none"))
    for _ in range(2):
        play.do(c.Completed("x", 0, (), play.x().attempts[0].number, stops))
    assert play.x().error.code == "result_invalid"
