"""Workflow-level `concurrency` and `rate`: executions wait before their first step, and no slot leaks."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.coordinator.leader.reads.views import nobody_runs, status_of
from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.state.effects import CommandRefused, StartAccepted
from node.coordinator.state.executions.execution import Gate
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.features import schema
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.language.messages import Concurrency, ControlPlan, RateLimit
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, Seg, done, failed, make_plan, put, start, waits
from tests.unit.coordinator.rig import MemoryLog, running


def limited(
    most: int = 1,
    *,
    steps: int = 1,
    on_full: str = "queue",
    rate: RateLimit | None = None,
    key: str | None = None,
) -> ControlPlan:
    plan = make_plan(
        [Seg(effect="wait", after=[n - 1] if n else []) for n in range(steps)], name=f"{on_full}{rate}{key}"
    )
    return replace(plan, concurrency=Concurrency(most, key, on_full) if most else None, rate=rate)


def running_ids(machine: Machine) -> list[str]:
    return [x.id for x in machine.state.executions.values() if x.attempts]


def start_executions(machine: Machine, plan: ControlPlan, *ids: str, **fields: object) -> None:
    machine.do(*[start(plan, id, **fields) for id in ids])


def test_an_execution_holds_its_slot_from_the_first_step_to_the_last():
    plan = limited(2, steps=2)
    m = Machine(plan)
    start_executions(m, plan, "1", "2", "3", "4", "5")
    assert running_ids(m) == ["1", "2"]
    assert [status_of(x, nobody_runs) for x in m.state.executions.values()][2:] == ["queued"] * 3
    first = m.state.executions["1"]
    m.report(first, 0, done(plan, 0))
    m.report(first, 1, waits(plan, 1, "signal", name="go"))
    assert running_ids(m) == ["1", "2"]
    m.do(c.Signal("1", "go", b"\xc0"))
    m.report(first, 1, done(plan, 1))
    assert running_ids(m) == ["2", "3"]


@pytest.mark.parametrize("how", ["failed", "cancelled", "terminated", "cancelled before"])
def test_the_next_execution_starts_however_the_previous_one_ends(how: str):
    plan = limited()
    m = Machine(plan)
    start_executions(m, plan, "1", "2", "3")
    if how == "failed":
        m.report(m.state.executions["1"], 0, failed())
    elif how == "terminated":
        m.do(c.Terminate("1", "", "", ""))
    else:
        m.do(c.Cancel("2" if how == "cancelled before" else "1", ""))
        if how == "cancelled":
            m.report(m.state.executions["1"], 0, failed(code="cancelled"))
    assert running_ids(m) == (["1"] if how == "cancelled before" else ["2"])
    assert ("2" in m.state.executions) is (how != "cancelled before")


def test_on_full_reject_rejects_starts_and_their_keys_can_be_reused():
    plan = limited(2, on_full="reject")
    m = Machine(plan)
    answers = m.do(*[start(plan, id, key=id) for id in "123"]).answers
    assert [type(answer) for answer in answers] == [StartAccepted, StartAccepted, CommandRefused]
    assert answers[2].limit == "concurrency.max"
    m.report(m.state.executions["1"], 0, done(plan, 0))
    assert isinstance(m.do(start(plan, "4", key="3")).answers[0], StartAccepted)
    assert running_ids(m) == ["2", "4"]


@pytest.mark.parametrize("level", [1, 19])
def test_a_start_in_the_same_batch_as_a_completion_follows_the_feature_level(level: int):
    """Release 0.1.0 rejected this start, so its log must not start an execution now."""
    plan = limited(on_full="reject")
    m = Machine(plan)
    m.state.level = level
    x = m.start(plan, "1")
    end = c.Completed("1", 0, (), m.attempt(x, 0).number, done(plan, 0))
    answers = m.do(end, start(plan, "2"), start(plan, "3")).answers
    assert [type(answer) for answer in answers[1:]] == [
        CommandRefused if level == 1 else StartAccepted,
        CommandRefused,
    ]


def test_cancel_oldest_gives_the_slot_of_the_oldest_to_the_newest():
    plan = limited(on_full="cancel_oldest")
    m = Machine(plan)
    start_executions(m, plan, "1")
    start_executions(m, plan, "2")
    assert m.state.executions["1"].ending == "cancelled"
    m.report(m.state.executions["1"], 0, failed(code="cancelled"))
    assert running_ids(m) == ["2"]


def test_executions_start_at_the_rate_limit_and_a_new_leader_restores_their_timers():
    plan = limited(0, rate=RateLimit(0.5))
    m = Machine(plan)
    start_executions(m, plan, "1", "2", "3")
    assert running_ids(m) == ["1"]
    _, timers = outstanding(m.state)
    assert [(timer.key.id, timer.due - m.now) for timer in timers] == [("2", 2.0), ("3", 4.0)]
    m.do(c.TimerFired("2", timers[0].key.segment, (), 0), after=1.9)
    assert running_ids(m) == ["1"]
    m.do(c.TimerFired("2", timers[0].key.segment, (), 0), after=0.1)
    assert running_ids(m) == ["1", "2"]
    assert m.do(c.Cancel("3", "")).timers_cleared == [timers[1]]


def test_a_paused_execution_does_not_block_the_queue():
    plan = limited()
    m = Machine(plan)
    start_executions(m, plan, "1", "2", "3")
    m.do(c.Pause("2", "", "", ""))
    m.report(m.state.executions["1"], 0, done(plan, 0))
    assert running_ids(m) == ["3"]
    m.do(c.Resume("2", "", "", ""))
    m.report(m.state.executions["3"], 0, done(plan, 0))
    assert running_ids(m) == ["2"]


def test_slots_are_shared_by_key_else_by_workflow():
    by_key, alone = limited(key="inputs.a"), limited()
    m = Machine(by_key, alone)
    for id, key in (("1", "x"), ("2", "x"), ("3", "y")):
        start_executions(m, by_key, id, context=codec.encode({"a": key}))
    start_executions(m, alone, "4", workflow_id="one")
    start_executions(m, alone, "5", workflow_id="other")
    assert running_ids(m) == ["1", "3", "4", "5"]


def test_waiting_executions_survive_a_restart(tmp_path: Path):
    plan = limited()
    m = Machine(plan)
    start_executions(m, plan, "1", "2")
    job = FlushJob(m.state, index=1, term=1, ended=[], accepted_before=0)
    assert job.encode_some(m.state, count_max=100)
    store = LiveStore(tmp_path / "live.db", schema())
    store.write(job)
    m.state = store.load()[0]
    store.close()
    check_invariants(m.state)
    assert m.state.executions["2"].gate == Gate.SLOT
    m.report(m.state.executions["1"], 0, done(plan, 0))
    assert running_ids(m) == ["2"]


def test_a_child_of_a_full_workflow_is_refused_or_waits():
    for on_full, expected in (("reject", "limit_exceeded"), ("queue", None)):
        plan, parent = limited(on_full=on_full), make_plan([Seg(effect="wait")], name="parent")
        m = Machine(plan, parent)
        m.do(put(plan), c.RegisterWorkflow("w", plan.hash, "", ""))
        start_executions(m, plan, "1")
        x = m.start(parent, "p", workflow_id="parent")
        request = codec.encode({"workflow_id": "w", "version": None, "inputs": {}, "on_cancel": "cancel"})
        m.report(x, 0, waits(parent, 0, "child", data=request))
        assert (x.error.code if x.error is not None else None) == expected
        assert running_ids(m) == (["1"] if expected else ["1", "p"])


async def test_why_says_what_an_execution_waits_for(tmp_path: Path):
    plan = limited()
    async with running(tmp_path, {"plan": plan}, log=MemoryLog(), behave=lambda task: None) as rig:
        views = [(await rig.engine.starts.start([rig.request()]))[0] for _ in range(3)]
        why = await explain_execution(rig.engine, views[2].id)  # type: ignore[union-attr]
        assert why.status == "queued"
        assert "1 of 1 executions" in why.text
        assert why.text == transcribed("1")
