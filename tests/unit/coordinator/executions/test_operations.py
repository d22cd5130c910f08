"""Pause, resume and terminate in the state machine: their effects, rejections and idempotence."""

from __future__ import annotations

import msgspec

from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.limits import Limits
from node.language import codec
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import (
    Machine,
    Seg,
    chain,
    done,
    failed,
    make_plan,
    open_attempts,
    retrying,
    spawns,
    waits,
)


def pause(m: Machine, key: str = "k1", id: str = "x"):
    return m.do(c.Pause(id, "ann", "looking", key))


def resume(m: Machine, key: str = "k2", id: str = "x"):
    return m.do(c.Resume(id, "bob", "", key))


def terminate(m: Machine, key: str = "k3", id: str = "x"):
    return m.do(c.Terminate(id, "cat", "wrong customer", key))


def stages(x):
    return [stage for _, _, stage in open_attempts(x)]


def events(m: Machine, x):
    return [event.type for event in expand(x.journal, m.state.definitions[x.plan].plan)]


# ---- pause and resume ------------------------------------------------------------------------------------------


def test_a_step_that_becomes_ready_while_paused_is_dispatched_on_resume():
    plan = chain(2)
    m = Machine(plan)
    x = m.start(plan)
    pause(m)
    m.report(x, 0, done(plan, 0))  # it ran before the pause: its result counts
    assert stages(x) == [Stage.HELD]
    assert m.fx.ready == []
    assert x.outputs == {0: b"\x01"}
    fx = resume(m)
    assert stages(x) == [Stage.ACTIVE]
    assert [(ready.attempt.segment, ready.execution.id) for ready in fx.ready] == [(1, "x")]
    m.report(x, 1, done(plan, 1))
    assert x.status == "completed"


def test_pausing_releases_a_write_grant_once_the_leader_confirms_it_was_not_dispatched():
    plan = chain(1, effect="write")
    m = Machine(plan)
    x = m.start(plan)
    fx = pause(m)
    assert fx.held == [("x", 0, (), 1)]
    assert m.state.granted == {"default": 1}  # it may be running
    m.do(c.AttemptWithheld("x", 0, (), 1))
    assert stages(x) == [Stage.HELD]
    assert m.state.granted == {}
    m.do(c.Completed("x", 0, (), 1, done(plan, 0)))  # no worker had it, so it is fenced
    assert m.fx.dropped == 1
    resume(m)
    assert m.state.granted == {"default": 1}
    assert m.attempt(x, 0).number == 2


def test_a_held_command_after_the_resume_dispatches_the_attempt_again():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan)
    pause(m)
    fx = m.do(c.Resume("x", "", "", "k2"), c.AttemptWithheld("x", 0, (), 1))
    assert [ready.number for ready in fx.ready] == [1]
    assert stages(x) == [Stage.ACTIVE]


def test_a_held_command_after_a_cancel_withdraws_the_attempt():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan)
    pause(m)
    m.do(c.Cancel("x", ""))
    m.do(c.AttemptWithheld("x", 0, (), 1))
    assert x.status == "cancelled"


def test_writes_above_the_window_are_paused_without_a_grant():
    plan = chain(1, effect="write")
    m = Machine(plan)
    m.do(c.Configure(Limits(write_window=1)))
    m.start(plan, "a")
    x = m.start(plan)
    assert stages(x) == [Stage.QUEUED]
    fx = pause(m)
    assert fx.held == [("x", 0, (), 1)]
    assert stages(x) == [Stage.HELD]
    assert m.state.queued == {}
    m.do(c.GrantWrites([("x", 0, (), 1)]))  # already in flight
    assert stages(x) == [Stage.HELD]
    resume(m)
    assert stages(x) == [Stage.QUEUED]


def test_timers_signals_and_retries_end_their_waits_during_a_pause_but_do_not_run():
    plan = make_plan([Seg(), Seg(), Seg(effect="read", policy=retrying(3))])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, waits(plan, 0, duration_s=5.0))
    m.report(x, 1, waits(plan, 1, "signal", name="go"))
    m.report(x, 2, failed("s2"))
    pause(m)
    assert stages(x) == [Stage.TIMER, Stage.SIGNAL, Stage.BACKOFF]
    m.do(*[c.TimerFired("x", s, (), m.attempt(x, s).number) for s in (0, 2)], after=1000.0)
    m.do(c.Signal("x", "go", b"\x07"))
    assert stages(x) == [Stage.HELD] * 3
    resume(m)
    assert stages(x) == [Stage.ACTIVE] * 3
    assert m.attempt(x, 1).resume == b"\x81\xa7payload\x07"


def test_new_loop_iterations_of_a_paused_execution_do_not_run():
    plan = make_plan([Seg(effect="read", body=1), Seg(effect="read", scope=1)])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, spawns(plan, 0, [b"\x00"] * 3, at_once=1))
    pause(m)
    m.report(x, 1, done(plan, 1), path=(0,))
    assert open_attempts(x) == [(0, (), Stage.LOOP), (1, (1,), Stage.HELD)]
    resume(m)
    for index in (1, 2):
        m.report(x, 1, done(plan, 1), path=(index,))
    m.report(x, 0, done(plan, 0))
    assert x.status == "completed"


def test_a_paused_execution_can_be_cancelled():
    plan = chain(2)
    m = Machine(plan)
    x = m.start(plan)
    pause(m)
    m.report(x, 0, done(plan, 0))
    m.do(c.Cancel("x", "enough"))
    assert x.status == "cancelled"


def test_repetitions_of_pause_and_resume_change_nothing():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan)
    pause(m)
    before = msgspec.msgpack.encode(x)
    assert pause(m).answers == [x]  # under the same key
    assert pause(m, "another").answers == [x]  # it is paused already
    assert msgspec.msgpack.encode(x) == before
    resume(m)
    assert resume(m).answers == [x]
    assert pause(m).answers == [x]  # a late repetition of the first pause
    assert x.paused is None


def test_pause_and_resume_are_rejected_in_the_wrong_state():
    plan = chain(1)
    m = Machine(plan)
    m.start(plan)
    assert resume(m).answers == [CommandRefused("conflict", transcribed("x"))]
    m.do(c.Cancel("x", ""))
    assert pause(m).answers == [CommandRefused("conflict", transcribed("x", "cancelled"))]
    assert pause(m, id="y").answers == [CommandRefused("not_found", transcribed("y"))]


def test_who_paused_and_why_is_in_the_history():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan)
    pause(m)
    resume(m)
    found = [e for e in expand(x.journal, plan) if e.type in ("execution_paused", "execution_resumed")]
    assert [(e.type, e.detail) for e in found] == [
        ("execution_paused", {"by": "ann", "reason": "looking"}),
        ("execution_resumed", {"by": "bob"}),
    ]


# ---- terminate -------------------------------------------------------------------------------------------------


def test_terminate_ends_at_once_and_fences_running_attempts():
    plan = chain(2, effect="write")
    m = Machine(plan)
    x = m.start(plan)
    fx = terminate(m)
    assert x.status == "terminated"
    assert x.error is not None
    assert x.error.message == "terminated: wrong customer"
    assert fx.cancels == [("x", 0, (), 1)]
    assert m.state.executions == {}
    assert m.state.granted == {}
    m.do(c.Completed("x", 0, (), 1, done(plan, 0)))
    assert m.fx.dropped == 1
    assert events(m, x)[-2:] == ["execution_terminating", "execution_terminated"]


def test_terminate_writes_two_entries_however_much_is_open():
    plan = make_plan([Seg(effect="read", body=1), Seg(effect="write", scope=1)])
    m = Machine(plan)
    m.do(c.Configure(Limits(write_window=5)))
    x = m.start(plan)
    m.report(x, 0, spawns(plan, 0, [b"\x00"] * 2000, at_once=2000))
    before = len(x.journal)
    terminate(m)
    assert len(x.journal) == before + 2
    assert (m.state.granted, m.state.queued, m.state.held) == ({}, {}, 0)


def test_terminate_clears_timers_and_ends_cancelling_and_paused_executions():
    plan = make_plan([Seg(), Seg()])
    m = Machine(plan)
    x = m.start(plan, timeout_s=60.0)
    m.report(x, 0, waits(plan, 0, duration_s=5.0))
    fx = terminate(m)
    assert sorted(timer.key.segment for timer in fx.timers_cleared) == [-1, 0]
    y = m.start(plan, "y")
    m.do(c.Cancel("y", ""))
    assert y.ending == "cancelled"  # its two attempts have not reported
    terminate(m, id="y")
    assert y.status == "terminated"
    z = m.start(plan, "z")
    pause(m, id="z")
    terminate(m, id="z")
    assert (x.status, z.status) == ("terminated", "terminated")


def test_terminating_an_ended_execution_is_rejected():
    plan = chain(1)
    m = Machine(plan)
    m.start(plan)
    terminate(m)
    assert terminate(m).answers == [CommandRefused("not_found", transcribed("x"))]


def test_terminating_a_parent_terminates_its_children_unless_they_are_abandoned():
    for on_cancel, expected in (("cancel", "terminated"), ("abandon", "")):
        wait, child_plan = chain(1, effect="wait"), make_plan([Seg(effect="write")], name="child")
        m = Machine(wait, child_plan)
        m.do(c.RegisterWorkflow("child", child_plan.hash, "", ""))
        x = m.start(wait)
        request = {"workflow_id": "child", "version": None, "inputs": {}, "on_cancel": on_cancel}
        m.report(x, 0, waits(wait, 0, "child", name="child", data=codec.encode(request)))
        child = m.state.executions[m.attempt(x, 0).name or ""]
        fx = terminate(m)
        assert (x.status, child.status) == ("terminated", expected)
        assert fx.cancels == ([(child.id, 0, (), 1)] if expected else [])
