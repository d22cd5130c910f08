"""`why` reports each cause that blocks a step, together with a remedy."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from node.coordinator.leader.workers.takeover import TakeOver
from node.coordinator.operations import PauseOperation
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.limits import Limits
from node.errors import NotFound
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.language.messages import StepPolicy
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Seg, chain, done, failed, make_plan, retrying, spawns, waits
from tests.unit.coordinator.rig import running

ONE = chain(1)


def never(task):
    return None


async def settle():
    """Yield to the event loop often enough for pending callbacks to run."""
    for _ in range(50):
        await asyncio.sleep(0)


async def started(rig, plan="plan", **fields):
    (view,) = await rig.engine.starts.start([rig.request(plan, **fields)])
    await settle()
    return view.id


async def only_reason(rig, id):
    """Return the single reason of an execution with one open step."""
    (reason,) = [
        r for r in (await explain_execution(rig.engine, id)).reasons if r.code not in ("steps_before", "join")
    ]
    return reason


async def test_a_step_that_runs_says_where(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=never) as rig:
        id = await started(rig)
        reason = await only_reason(rig, id)
        assert (reason.code, reason.step, reason.detail) == ("running", "s0", {"worker": "w1"})
        assert (await explain_execution(rig.engine, id)).text == transcribed("1")


async def test_a_queued_step_counts_the_tasks_before_it_by_priority(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=never, capacity=1) as rig:
        await started(rig)
        for priority in (9, 9, 5, 1):
            await started(rig, priority=priority)
        reason = await only_reason(rig, await started(rig, priority=5))
        assert reason.code == "behind"
        assert (reason.detail["ahead_higher_priority"], reason.detail["ahead_same_priority"]) == (2, 1)
        assert reason.text == transcribed("2", "5", "1")
        assert reason.to_change == transcribed()


async def test_granted_writes_are_counted_once_whatever_their_priority(tmp_path):
    async with running(tmp_path, {"plan": make_plan([Seg(effect="write")])}, behave=never, capacity=1) as rig:
        await started(rig)
        ids = [await started(rig, priority=priority) for priority in (1, 5, 9, 9, 5)]
        leader = rig.engine.leader
        for key in leader.scheduler.waiting_keys()[:3]:
            leader.dispatcher.push(leader.scheduler.withdraw(key), again=True)
        reasons = [await only_reason(rig, id) for id in ids]
        assert [reason.text.partition(";")[0] for reason in reasons] == [
            transcribed("1"),
            transcribed("1"),
            transcribed("2"),
            transcribed("3"),
            transcribed("3", "0", "5"),
        ]
        assert ["priority" in reason.to_change for reason in reasons] == [False, False, False, True, True]


async def test_the_next_one_waits_for_a_slot(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=never, capacity=1) as rig:
        await started(rig)
        reason = await only_reason(rig, await started(rig))
        assert reason.code == "workers_full"
        assert reason.text == transcribed("5", "1")


async def test_a_queue_without_a_worker_reports_the_members_that_could_serve_it(tmp_path):
    policy = StepPolicy(queue="gpu", labels={"zone": "a"})
    plan = make_plan([Seg(effect="read", policy=policy)])
    async with running(tmp_path, {"plan": plan}) as rig:
        member = ClusterMember("m1", "h:1", "h:2", "worker", "1", 4, ["gpu"], {"zone": "a"})
        others = {
            "m1": replace(member, up=True, draining=True),
            "m2": replace(member, id="m2", up=False),
            "m3": replace(member, id="m3", up=False),
            "m4": replace(member, id="m4", up=False, labels={}),
        }
        rig.engine.replica.state.membership.members.load(others.items())
        rig.engine.leader.scheduler.workers["w1"].queues = frozenset({"other"})
        reason = await only_reason(rig, await started(rig))
        assert reason.code == "no_worker"
        assert reason.text == transcribed("gpu", "zone=a", "1", "0", "2")
        assert reason.to_change == transcribed("--role", "--queues gpu --labels zone=a")
        assert reason.detail["workers_down"] == 2


async def test_draining_workers_are_distinguished_from_workers_without_slots(tmp_path):
    async with running(tmp_path, {"plan": ONE}, capacity=0) as rig:
        id = await started(rig)
        assert (await only_reason(rig, id)).code == "no_slots"
        member = ClusterMember("w1", "h:1", "h:2", "worker", "1", 4, None, {}, up=True, draining=True)
        rig.engine.replica.state.membership.members["w1"] = member
        reason = await only_reason(rig, id)
        assert reason.code == "workers_draining"
        assert reason.text == transcribed("(1)", "0")
        assert reason.to_change == transcribed("--off")


async def test_writes_above_the_window_say_so(tmp_path):
    plan = chain(1, effect="write")
    settings = Settings(limits=Limits(write_window=1))
    async with running(tmp_path, {"plan": plan}, behave=never, capacity=1, settings=settings) as rig:
        await settle()
        await started(rig)
        reason = await only_reason(rig, await started(rig))
        assert reason.code == "grant_window"
        assert reason.text == transcribed("1")


async def test_a_retry_says_which_attempt_failed_how_and_when_the_next_is_due(tmp_path):
    plan = make_plan([Seg(effect="read", policy=retrying(3, initial_interval_s=60.0, jitter=0.0))])
    async with running(tmp_path, {"plan": plan}, behave=lambda task: failed("s0", "no route")) as rig:
        id = await started(rig)
        reason = await only_reason(rig, id)
        assert reason.code == "retry"
        assert reason.text == transcribed("3", "route")
        attempt = rig.engine.replica.state.executions[id].attempts[0]
        assert reason.until == attempt.due


@pytest.mark.parametrize(
    ("wait", "code", "text"),
    [
        ({"kind": "timer", "duration_s": 3600.0}, "timer", transcribed()),
        ({"kind": "until", "until": 4e9}, "timer", transcribed("2096-10-02 07:06:40 UTC")),
        ({"kind": "signal", "name": "go"}, "signal", transcribed("go")),
    ],
)
async def test_waits_say_for_what_and_until_when(tmp_path, wait, code, text):
    plan = make_plan([Seg(effect="wait")])
    kind = wait.pop("kind")
    async with running(tmp_path, {"plan": plan}, behave=lambda task: waits(plan, 0, kind, **wait)) as rig:
        id = await started(rig)
        reason = await only_reason(rig, id)
        assert (reason.code, reason.text) == (code, text)
        if code == "signal":
            assert reason.to_change == f"thaiyyal-node executions signal {id} go --payload JSON"
            assert reason.since is not None


@pytest.mark.parametrize(
    ("name", "words"), [("-go", "--payload JSON -- -go"), ("it's me", """'it'"'"'s me' --payload JSON""")]
)
async def test_the_command_that_sends_a_signal_can_be_pasted_whatever_its_name_is(tmp_path, name, words):
    plan = make_plan([Seg(effect="wait")])
    async with running(
        tmp_path, {"plan": plan}, behave=lambda task: waits(plan, 0, "signal", name=name)
    ) as rig:
        id = await started(rig)
        assert (await only_reason(rig, id)).to_change == f"thaiyyal-node executions signal {id} {words}"


async def test_the_step_that_waits_is_named_and_not_those_that_follow_in_its_segment(tmp_path):
    plan = make_plan([Seg(effect="wait", steps=2)])
    behave = lambda task: waits(plan, 0, "signal", name="go")  # noqa: E731
    async with running(tmp_path, {"plan": plan}, behave=behave) as rig:
        assert (await only_reason(rig, await started(rig))).step == plan.step_ids[0]


async def test_a_parent_names_its_child(tmp_path):
    plan = make_plan([Seg(effect="wait")])
    request = {"workflow_id": "w", "version": None, "inputs": {}, "on_cancel": "cancel"}
    wait = waits(plan, 0, "child", name="w", data=codec.encode(request))
    plans = {"plan": plan, "hold": make_plan([Seg()], name="hold")}

    def behave(task):
        return wait if task.plan_hash == plan.hash else None

    async with running(tmp_path, plans, behave=behave) as rig:
        await rig.engine.workflows.register(workflow_id="w", payload=b"hold")
        reason = await only_reason(rig, await started(rig))
        child = reason.detail["execution_id"]
        assert reason.code == "child"
        assert reason.text == transcribed(child, "live")
        assert reason.to_change == f"thaiyyal-node why {child}"
        assert (await only_reason(rig, child)).code == "running"


async def test_loops_joins_and_upstream_steps_are_reported(tmp_path):
    plan = make_plan(
        [Seg(effect="read", body=1), Seg(effect="read", scope=1), Seg(), Seg(after=[0, 2]), Seg(after=[3])]
    )

    def behave(task):
        if task.segment == 0:
            return spawns(plan, 0, [b"\x01"] * 5, at_once=2)
        return done(plan, 2) if task.segment == 2 else None

    async with running(tmp_path, {"plan": plan}, behave=behave) as rig:
        id = await started(rig)
        found = [(r.step, r.path, r.code, r.text) for r in (await explain_execution(rig.engine, id)).reasons]
        assert found[0] == ("s0", (), "loop", transcribed("0", "5", "2"))
        assert [f[:3] for f in found[1:3]] == [("s1", (0,), "running"), ("s1", (1,), "running")]
        assert found[3:] == [
            ("s3", (), "join", transcribed("s0")),
            ("s4", (), "steps_before", transcribed("s3")),
        ]


async def test_long_lists_are_cut_and_say_so(tmp_path):
    plan = make_plan([Seg(effect="read", body=1), Seg(effect="read", scope=1)])

    def behave(task):
        return spawns(plan, 0, [b"\x01"] * 300, at_once=300) if task.segment == 0 else None

    async with running(tmp_path, {"plan": plan}, behave=behave) as rig:
        why = await explain_execution(rig.engine, await started(rig))
        assert (len(why.reasons), why.more) == (200, 101)


async def test_a_paused_execution_says_by_whom_and_since_when(tmp_path):
    async with running(tmp_path, {"plan": ONE}, capacity=0) as rig:
        id = await started(rig)
        await rig.engine.operations.execute(id, PauseOperation("ann", "month end"))
        await settle()
        why = await explain_execution(rig.engine, id)
        assert why.text == transcribed("ann")
        assert why.text.endswith(" ago (month end)")
        assert why.to_change == f"thaiyyal-node executions resume {id}"
        assert [reason.code for reason in why.reasons] == ["paused"]


async def test_a_cancelled_execution_says_at_which_worker_it_is_stopped(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=never) as rig:
        id = await started(rig)
        await rig.engine.operations.cancel(id)
        why = await explain_execution(rig.engine, id)
        assert why.text == transcribed("1", "w1")
        assert why.to_change == transcribed(f"thaiyyal-node executions terminate {id}")
        assert [(reason.code, reason.detail) for reason in why.reasons] == [("stopping", {"worker": "w1"})]


async def test_a_takeover_lists_the_members_that_have_not_reported(tmp_path):
    async with running(tmp_path, {"plan": ONE}, capacity=0) as rig:
        id = await started(rig)
        state = rig.engine.replica.state
        x = state.executions[id]
        takeover = TakeOver(["n2", "n3"])
        takeover.hold(ReadyAttempt(x, x, x.attempts[0], 1, state.definitions[x.plan].program))
        rig.engine.leader.recovery._takeover = takeover
        reason = await only_reason(rig, id)
        assert (reason.code, reason.detail) == ("take_over", {"awaited": ["n2", "n3"]})
        assert reason.text == transcribed("n2, n3")


async def test_uncommitted_reports_and_grants_are_reported(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=never) as rig:
        id = await started(rig)
        rig.log.held = True
        rig.workers.finish(rig.workers.seen[0], done(ONE, 0))
        await settle()
        assert (await only_reason(rig, id)).code == "report_under_way"
    grant = chain(1, effect="write")
    settings = Settings(limits=Limits(write_window=0))
    async with running(tmp_path / "2", {"plan": grant}, settings=settings, capacity=0) as rig:
        await settle()
        id = await started(rig)
        rig.log.held = True
        rig.engine.leader.roster.set_capacity("w1", 1)
        await settle()
        assert (await only_reason(rig, id)).code == "grant_under_way"


async def test_a_returned_task_is_reported_as_being_dispatched(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=never) as rig:
        id = await started(rig)
        key = (id, 0, (), 1)
        rig.engine.leader.scheduler.assignments.release("w1", key)
        assert (await only_reason(rig, id)).code == "handing_out"


async def test_a_dead_letter_is_reported_with_its_error_and_remedy(tmp_path):
    plan = make_plan([Seg(effect="read", policy=StepPolicy(on_exhausted="dead_letter"))])
    async with running(tmp_path, {"plan": plan}, behave=lambda task: failed("s0", "no route")) as rig:
        reason = await only_reason(rig, await started(rig))
        letter = reason.detail["dead_letter"]
        assert reason.code == "dead_letter"
        assert letter in reason.text
        assert "no route" in reason.text
        assert reason.to_change == transcribed(letter)


async def test_an_ended_execution_has_no_reasons(tmp_path):
    async with running(tmp_path, {"plan": ONE, "bad": chain(1, effect="write")}) as rig:
        view = await rig.run()
        why = await explain_execution(rig.engine, view.id)
        assert (why.status, why.reasons) == ("completed", [])
        assert why.text.startswith("it completed at ")
        rig.workers.behave = lambda task: failed("s0", "no route")
        view = await rig.run("bad")
        why = await explain_execution(rig.engine, view.id)
        assert why.text.endswith(": error executing node s0: no route")
        assert why.to_change == f"thaiyyal-node executions retry {view.id}"
        with pytest.raises(NotFound):
            await explain_execution(rig.engine, "0" * 26)


async def test_every_stage_of_an_attempt_has_a_reason(tmp_path):
    """A new stage without its own reason would be reported as being dispatched."""
    from node.coordinator.state.executions.execution import Stage

    assert {stage.name for stage in Stage} == {
        "QUEUED", "ACTIVE", "TIMER", "SIGNAL", "BACKOFF", "LOOP", "CHILD", "HELD", "DEAD", "SLOT", "RATE",
        "BREAKER", "BREAKPOINT",
    }  # fmt: skip
    assert c.AttemptWithheld is not None
