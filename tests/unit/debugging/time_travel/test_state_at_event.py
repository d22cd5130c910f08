"""Tests for the state that time travel shows at an event of an execution."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.errors import ExpressionInvalid, NoSuchEvent, NotRecorded, RequestInvalid, TooLarge
from node.features.debugging.recordings import changes, inspector, state_at_event
from node.language.steps.base import StepFailed, StepType
from tests.features.workflows.migrations.driver import DEAD_LETTER, OWN_SEGMENT, delay, signal, value
from tests.support.rigs.classified_data import flow, step
from tests.transcripts import transcribed
from tests.unit.debugging.lineage.rig import LineageRig
from tests.unit.debugging.time_travel.scenario import (
    Scenario,
    ScriptedHttp,
    changed,
    plain,
    results,
    statuses,
    step_inputs,
)

BASKETS = [{"total": 30}, {"total": 27}, {"total": 12}, {"total": 40}]
TWICE = {"policy": {"retry": {"max_attempts": 2}}}


def post(id, beside=None, **data):
    return step(id, "http", beside, method="POST", url=f"http://127.0.0.1/{id}", **data)


def order(at_once=1):
    return flow(
        value("rate", "2"),
        step("baskets", "for_each", items=BASKETS, max_concurrency=at_once),
        step(
            "discount", "set", values={"total": "{{ item.total - inputs.voucher }}", "by": "{{ node.rate }}"}
        ),
        value("sum", "sum(map(input.results, r => r.total))"),
        edges="baskets.item>discount baskets>sum",
        inputs={"voucher": {"type": "number", "default": 15}},
    )


def chain(count):
    edges = " ".join(f"s{n}>s{n + 1}" for n in range(count - 1))
    return flow(value("s0"), *[value(f"s{n}", "input + 1") for n in range(1, count)], edges=edges)


def level1(*steps):
    ids = [each["id"] for each in steps]
    return {
        "nodes": list(steps),
        "edges": flow(edges=" ".join(map("{}>{}".format, ids, ids[1:], strict=False)))["edges"],
    }


# ---- within one recorded event


async def test_at_the_fourth_of_ten_steps_of_one_task_four_results_are_there():
    scene = await Scenario(chain(10)).played()
    started, done = [scene.at(scene.seq(type, "s3")) for type in ("step_started", "step_completed")]
    assert results(started) == {"s0": 1, "s1": 2, "s2": 3}
    assert list(statuses(started).values()) == [*["completed"] * 3, "running", *["pending"] * 6]
    assert (results(done)["s3"], done.view.steps_done, statuses(done)["s3"]) == (4, 4, "completed")
    assert changed(done) == {"node.s3": (None, 4)}
    assert changed(started) == {}


async def test_the_end_of_an_execution_shows_from_its_event_on():
    scene = await Scenario(chain(2)).played()
    last = scene.at()
    before = scene.at(last.at - 1).view
    assert (before.status, before.final_output, before.finished_at) == ("running", None, None)
    assert (last.view.status, plain(last.view.final_output)) == ("completed", 2)
    assert [scene.at(at).view.status for at in (1, 2, 3)] == ["queued", "running", "running"]
    assert [statuses(scene.at(at))["s0"] for at in (2, 3, 4)] == ["pending", "queued", "running"]


async def test_the_error_of_an_execution_comes_after_that_of_its_step():
    scene = await Scenario(flow(value("a"), step("b", "fail", message="no"), edges="a>b")).played()
    failed = scene.at(scene.seq("step_failed", "b"), step="b")
    assert (failed.view.status, failed.view.error, statuses(failed)["b"]) == ("running", None, "failed")
    assert (failed.step_values.error.message, failed.step_values.gave) == ("no", None)
    assert statuses(scene.at(failed.at - 1)) == {"a": "completed", "b": "pending"}
    assert (scene.at().view.status, scene.at().view.error.message) == ("failed", "no")


async def test_an_iteration_ends_at_its_last_step_and_the_next_starts_at_its_first():
    scene = await Scenario(order()).played()
    seq = scene.seq("step_completed", "discount", (1,))
    rounds = [[each.status for each in scene.at(at).rounds] for at in (seq - 1, seq, seq + 1)]
    assert rounds == [["completed", "running"], ["completed"] * 2, ["completed", "completed", "running"]]
    assert "discount[2]" not in statuses(scene.at(seq))
    assert statuses(scene.at(seq))["baskets"] == "loop"
    assert changed(scene.at(seq + 1)) == {"item.total": (27, 12)}


# ---- loop iterations


async def test_a_result_is_compared_with_that_of_the_previous_iteration():
    scene = await Scenario(order()).played()
    found = scene.first("node.discount.total < 0")
    assert (found.at, found.path) == (scene.seq("step_completed", "discount", (2,)), (2,))
    there = scene.at(found.at, step="discount")
    assert changed(there) == {"node.discount.total": (12, -3)}
    assert (plain(there.item), plain(there.inputs)) == ({"total": 12}, {"voucher": 15})
    assert step_inputs(there) == {
        "input": {"total": 12},
        "item": {"total": 12},
        "node.rate": 2,
        "inputs.voucher": 15,
    }
    assert plain(there.step_values.gave) == {"total": -3, "by": 2}
    assert scene.at(found.at - 1, step="discount").step_values.gave is None


async def test_finished_iterations_can_be_inspected():
    scene = await Scenario(order(at_once=4), seed=3).played()
    assert "discount" not in results(scene.at())
    assert [results(scene.at(path=(n,)))["discount"]["total"] for n in range(4)] == [15, 12, -3, 25]
    assert scene.value("[index, item.total, node.discount.total, node.sum]", path=(3,)) == [3, 40, 25, 49]


async def test_an_inner_iteration_sees_enclosing_loops_but_not_sibling_loops():
    workflow = flow(
        step("rows", "for_each", items=[10, 20]),
        value("row", "[item + 1, item + 2]"),
        step("cells", "for_each"),
        value("cell", "item * 2"),
        step("others", "for_each", items=["a", "b"]),
        value("other", "item"),
        edges="rows.item>row row>cells cells.item>cell rows>others others.item>other",
    )
    scene = await Scenario(workflow).played()
    inner = scene.at(path=(1, 0))
    assert (results(inner)["cell"], results(inner)["row"], "other" in results(inner)) == (42, [21, 22], False)
    assert scene.value("[item, loop.outer.item]", path=(1, 0)) == [21, 20]
    assert [scene.value(f"node.{id}", path=(1,)) for id in ("row", "other")] == [[21, 22], "b"]
    around = scene.at(path=(1, 0), step="row")
    assert (around.path, around.step_values.path, step_inputs(around)["item"]) == ((1, 0), (1,), 20)


async def test_each_while_loop_iteration_has_its_own_values():
    loop = step("again", "while_loop", condition="input < 20")
    scene = await Scenario(
        flow(value("a", "3"), loop, value("twice", "input * 2"), edges="a>again again.body>twice")
    ).played()
    assert [scene.value("[item, node.twice]", path=(n,)) for n in range(3)] == [[3, 6], [6, 12], [12, 24]]
    assert [scene.value("index", path=(n,)) for n in range(3)] == [0, 1, 2]
    assert scene.first("node.twice > 10").path == (1,)


async def test_iterations_that_the_history_summarizes_can_still_be_inspected(monkeypatch):
    monkeypatch.setattr(state_at_event, "ROUNDS_MAX", 5)
    monkeypatch.setattr(changes, "CHANGED_MAX", 7)
    loop = step("all", "for_each", items=list(range(60)))
    scene = Scenario(flow(loop, value("square", "item * item"), edges="all.item>square"))
    scene.state.limits = replace(scene.state.limits, journal_max=40)
    await scene.played()
    found = scene.first("node.square == 49")
    assert (found.event.type, found.path) == ("loop_progress", (7,))
    there = scene.at(found.at, found.path, "square")
    assert (results(there)["square"], statuses(there)["square[7]"], step_inputs(there)["item"]) == (
        49,
        "completed",
        7,
    )
    assert ([each.path[0] for each in there.rounds], there.rounds_total) == ([5, 6, 7, 8, 9], 60)
    assert (len(there.changed), there.changed_more) == (7, True)


async def test_a_loop_that_restarts_with_other_items_discards_its_iterations():
    loop = step("all", "for_each", TWICE, items="{{ [now(), 2] }}", max_concurrency=1)
    http = ScriptedHttp(send=[{"try": 1}, 503, {"try": 2}])
    read = step("send", "http", url="http://shop.example/send")  # A loop that has written retains its items.
    scene = Scenario(flow(loop, read, edges="all.item>send"), http=http)
    await scene.played()
    anew = scene.seq("step_waiting", "all", nth=1)
    assert [each.status for each in scene.at(anew - 1).rounds] == ["completed", "failed"]
    assert scene.at(anew).rounds == []
    assert "send" not in results(scene.at(anew + 1))
    assert [scene.value("node.send.try", at, (0,)) for at in (anew - 1, None)] == [1, 2]


@pytest.mark.parametrize("at_once", [1, 4])
async def test_only_the_failing_iteration_is_failed_and_its_step_is_shown_there(at_once):
    loop = step("all", "for_each", items=[1, "x", 3, 4], max_concurrency=at_once)
    workflow = flow(loop, value("a", "item * 2"), delay("later", "1s"), edges="all.item>a a>later")
    seen = (await Scenario(workflow).played()).at(step="a")
    assert seen.path == (1,)
    assert [each.path for each in seen.rounds if each.status == "failed"] == [(1,)]


async def test_a_retried_execution_retains_completed_iterations():
    loop = step("all", "for_each", items=[1, 2], max_concurrency=1)
    workflow = flow(loop, value("a", "item", OWN_SEGMENT), post("send"), edges="all.item>a a>send")
    scene = await Scenario(workflow, http=ScriptedHttp(send=[{"n": 1}, 400, {"n": 2}])).played()
    scene.retry()
    await scene.run()
    retried = scene.at(scene.seq("execution_retried"))
    assert (scene.at(retried.at - 1).view.status, retried.view.status, retried.view.error) == (
        "failed",
        "running",
        None,
    )
    assert [each.status for each in retried.rounds] == ["completed", "failed"]
    assert [each.status for each in scene.at().rounds] == ["completed", "completed"]
    assert [scene.value("[node.a, node.send.n]", path=(n,)) for n in (0, 1)] == [[1, 1], [2, 2]]


# ---- attempts, waits and manual actions


async def test_a_failed_attempt_shows_its_results_and_its_counter_change_is_undone():
    count = step("count", "counter", counter_op="increment")
    scene = await Scenario(
        level1(count, step("send", "http", TWICE, url="http://127.0.0.1/send")),
        http=ScriptedHttp(send=[503, {}]),
    ).played()
    failed = scene.at(scene.seq("attempt_failed", "send"), step="send")
    assert (step_inputs(failed)["input"]["value"], plain(failed.state)) == (1, {"counter": 1})
    assert (results(failed).keys(), changed(failed)["node.count"][1]["value"]) == ({"count"}, 1)
    assert "retry" in statuses(failed).values()
    assert (plain(scene.at(failed.at + 1).state), plain(scene.at().state)) == ({}, {"counter": 1})


async def test_a_successful_step_does_not_show_the_error_of_its_previous_attempt():
    calls = []

    def flaky(*_):
        calls.append(None)
        if len(calls) == 1:
            raise StepFailed("not yet", retryable=True)
        return 2.0

    types = {"flaky": StepType("flaky", (), "pure", flaky, needs_data=False)}
    runs = LineageRig(lambda *_: (200 if len(calls) > 2 else 503, {}), step_types=types)
    send = step("b", "http", {"policy": {"retry": {"max_attempts": 3}}}, url="http://127.0.0.1/b")
    await runs.through(level1(step("a", "flaky"), send))
    failed = [event.seq for event in runs.events("x") if event.type == "attempt_failed"]
    first, second = [
        runs.reading.ask(state_at_event.StateAtEventJob("x", at, step="a")).step_values for at in failed
    ]
    assert (first.gave, first.error.node) == (None, "a")
    assert (plain(second.gave), second.error) == (2, None)


async def test_an_edited_input_is_shown_as_the_step_input_from_then_on():
    workflow = flow(
        value("a", "{amount: 80}", OWN_SEGMENT), post("pay", DEAD_LETTER, body="{{ input }}"), edges="a>pay"
    )
    scene = Scenario(workflow, http=ScriptedHttp(pay=[400, {}]))
    scene.start()
    await scene.rest()
    scene.redrive({"amount": 800})
    await scene.run()
    edited = scene.at(scene.seq("dead_letter_redriven", "pay"), step="pay")
    dead = scene.at(edited.at - 1, step="pay")
    assert statuses(dead)["pay"] == transcribed("dl")
    assert [(step_inputs(each)["input"]["amount"], each.step_values.edited) for each in (dead, edited)] == [
        (80, False),
        (800, True),
    ]
    assert changed(edited) == {"input.amount": (80, 800)}
    assert (step_inputs(scene.at(step="pay"))["input"], results(scene.at())["a"]) == (
        {"amount": 800},
        {"amount": 80},
    )
    assert (dead.step_values.error is None, scene.at(step="pay").step_values.error) == (False, None)
    assert scene.first("input.amount > 100").at == edited.at


async def test_waiting_steps_show_their_reason_and_signals_are_shown_until_consumed():
    one = {"policy": {"concurrency": {"max": 1}}}
    loop = step("all", "for_each", items=[1, 2])
    workflow = flow(delay("nap"), signal("go"), loop, post("send", one), edges="nap>go go>all all.item>send")
    scene = Scenario(workflow)
    scene.start()
    await scene.rest()
    scene.send("go", 5)
    scene.send("never", 6)
    await scene.run()
    sent = scene.at(scene.seq("signal_received"))
    assert (sent.view.status, statuses(sent)["nap"]) == ("waiting", "timer")
    assert {name: [*map(plain, values)] for name, values in sent.signals.items()} == {"go": [5]}
    assert (scene.at(sent.at - 1).signals, [*scene.at().signals]) == ({}, ["never"])
    waiting = statuses(scene.at(scene.seq("step_scheduled", "send", (1,))))
    assert (waiting["send[0]"], waiting["send[1]"]) == ("queued", "slot")


async def test_a_step_keeps_the_child_that_it_has_started():
    scene = Scenario(flow(step("call", "sub_workflow", workflow_id="child")))
    scene.register(flow(delay("nap")), id="child")
    await scene.played()
    waiting = scene.at(scene.seq("step_waiting", "call"))
    [child] = waiting.children
    assert statuses(waiting)["call"] == f"child {child.id}"
    assert (scene.at(waiting.at - 1).children, scene.at().children) == ([], [child])


async def test_before_a_migration_the_steps_are_those_of_the_old_version():
    scene = Scenario(
        *[flow(value("a"), delay("nap"), value(id), edges=f"a>nap nap>{id}") for id in ("old", "new")]
    )
    scene.start()
    await scene.rest()
    await scene.migrate()
    await scene.run()
    before, after = [scene.at(scene.seq("execution_migrated") + n) for n in (-1, 0)]
    assert (before.view.workflow_version, [*statuses(before)]) == (1, ["a", "nap", "old"])
    assert (after.view.workflow_version, [*statuses(after)], results(after)) == (
        2,
        ["a", "nap", "new"],
        {"a": 1},
    )
    assert scene.first("node.new == 1").at == scene.seq("step_completed", "new")


# ---- variables


def counting():
    return level1(
        step("n", "number", value=7),
        step("keep", "variable", var_name="total", var_op="set"),
        step("count", "counter", counter_op="increment", delta=2),
        step("region", "context_variable", context_name="region", context_value="eu"),
        step("again", "variable", var_name="total", var_op="set"),
        step("read", "variable", var_name="total", var_op="get"),
    )


async def test_variables_change_at_their_steps_inside_of_one_task_of_level_1():
    scene = await Scenario(counting()).played(shop="rome")
    keep = scene.seq("step_completed", "keep")
    assert [plain(scene.at(at).variables) for at in (keep - 1, keep)] == [{}, {"total": 7}]
    assert changed(scene.at(keep))["variables.total"] == (None, 7)
    assert plain(scene.at().state) == {"counter": 2, "context": {"shop": "rome", "region": "eu"}}
    assert scene.value("[variables.total, node.n + 1, inputs.shop, input]", keep) == [7, 8, "rome", 7]
    assert scene.first("context.region == 'eu'").at == scene.seq("step_completed", "region")
    assert step_inputs(scene.at(step="read"))["variables.total"]["value"] == "eu"


async def test_state_set_by_a_masked_step_is_reported_as_unknown():
    scene = await Scenario(counting()).played()
    scene.reading.masks[scene.at().view.node_results["count"]] = "[payment]"
    assert (scene.at().unknown, [*plain(scene.at().state)]) == (["counter"], ["context"])


# ---- expressions


async def test_now_is_the_time_of_the_event():
    scene = await Scenario(flow(delay("nap", "2h"))).played()
    assert scene.value("string(now())", 1)[:16] == "1970-01-01T00:16"
    assert scene.first("now() > parseDate('1970-01-01T01:00:00Z')").event.type == "timer_fired"


async def test_a_search_resumes_from_an_event_and_explains_an_empty_result():
    scene = await Scenario(order()).played()
    found = scene.first("node.discount.total > 13")
    assert [found.path, scene.first("node.discount.total > 13", found.at + 1).path] == [(0,), (3,)]
    assert scene.first("node.discount.total > 13", path=(3,)).path == (3,)
    never = scene.first("node.discount.total > 99")
    assert (never.at, never.problem) == (None, "")
    assert "totl" in scene.first("node.discount.totl > 0").problem


async def test_a_huge_value_is_rejected_and_the_state_is_shown_without_it(monkeypatch):
    keep = [step(id, "variable", var_op="set", var_name=id) for id in ("many", "long", "few")]
    made = value("a", "range(30)"), value("b", '"x".repeat(2000)'), value("c", "[1]")
    scene = await Scenario(flow(*made, *keep, edges="a>many many>b b>long long>c c>few")).played()
    with pytest.raises(TooLarge, check=transcribed("200000")):
        scene.value("range(20).reduce((a, x) => [a, a], 1)")
    assert scene.value("range(200).reduce((a, x) => [a], 1)")
    monkeypatch.setattr(inspector, "SHOWN_PARTS_MAX", 20)
    monkeypatch.setattr(inspector, "SHOWN_BYTES_MAX", 1000)
    assert plain(scene.at().variables) == {"many": inspector.TOO_BIG, "long": inspector.TOO_BIG, "few": [1]}
    assert changed(scene.at(scene.seq("step_completed", "many")))["variables.many"] == (
        None,
        inspector.TOO_BIG,
    )
    assert scene.reading.masked == {inspector.TOO_BIG}


async def test_only_values_that_are_read_are_decoded_and_only_once():
    scene = await Scenario(order()).played()
    scene.first("node.rate > 5")
    assert [*map(plain, scene.reading.seen)] == [2]


@pytest.mark.parametrize(
    ("expression", "position", "says"),
    [
        ("1 + * 2", 4, transcribed()),
        ("1 + secrets.key", 4, transcribed()),
        ("1 + node.discont", 8, transcribed('node["discount"]')),
        ("node.discount.total", 0, transcribed("baskets")),
        ("link('go')", 0, transcribed()),
    ],
)
async def test_an_invalid_expression_is_rejected_with_its_position(expression, position, says):
    scene = await Scenario(order()).played()
    with pytest.raises(ExpressionInvalid) as refused:
        scene.value(expression)
    assert (refused.value.position, refused.value.message) == (position, says), refused.value.message


async def test_a_search_rejects_a_non_boolean_condition_and_an_unknown_step():
    scene = await Scenario(order()).played()
    with pytest.raises(ExpressionInvalid, check=transcribed()):
        scene.first("node.rate")
    with pytest.raises(ExpressionInvalid, check=transcribed("rat")):
        scene.first("node.rat > 1")


async def test_an_unknown_position_is_rejected():
    scene = await Scenario(order()).played()
    for at in (0, len(scene.events()) + 1):
        with pytest.raises(NoSuchEvent) as refused:
            scene.at(at)
        assert refused.value.last_event == len(scene.events())
    for place, says in [
        ((3, (0,)), transcribed(0)),
        ((None, (4,)), transcribed(4)),
        ((3, None, "z"), transcribed("'z'")),
    ]:
        with pytest.raises(RequestInvalid, check=says):
            scene.at(*place)
    assert step_inputs(scene.at(1, step="discount")) == {"inputs.voucher": 15}


async def test_an_event_beyond_the_recording_reports_the_last_recorded_event():
    scene = await Scenario(order()).played()
    [moves] = scene.witness.moved.values()
    del moves[4:]
    last = scene.at()
    assert last.at == last.last_event < last.events
    with pytest.raises(NotRecorded, check=transcribed(last.at)) as refused:
        scene.at(last.at + 1)
    assert refused.value.last_event == last.at
    moves.clear()
    scene.do(c.Cancel("nobody", ""))
    with pytest.raises(NotRecorded, check=transcribed()):
        scene.first("true")


async def test_a_fork_with_other_inputs_has_the_old_iterations_and_the_new_inputs():
    scene = await Scenario(order()).played()
    scene.fork(scene.seq("step_completed", "discount", (1,)), {"voucher": 5})
    await scene.run()
    rounds = [scene.value("[item.total, node.discount.total]", path=(n,)) for n in range(4)]
    assert (rounds, plain(scene.at(1).inputs)) == ([[30, 15], [27, 12], [12, 7], [40, 35]], {"voucher": 5})
    assert results(scene.at(2)) == {}
