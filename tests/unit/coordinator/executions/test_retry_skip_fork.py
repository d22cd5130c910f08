"""Retry, skip and fork: which steps run again, with which numbers and keys, and what is refused."""

from __future__ import annotations

import pytest

from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.effects import CommandRefused, ReadyAttempt, StartAccepted
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.coordinator.state.executions.journal import expand
from node.language import codec
from node.language.messages import TRY_BITS, Concurrency, SegmentResult, StepPolicy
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

SECOND = 1 + (1 << TRY_BITS)


def open_segments(x):
    return [segment for segment, _, _ in open_attempts(x)]


def revive(m: Machine, x, key: str = "r1", step: int = -1, value: bytes = b""):
    """Retry an ended execution. Return the revived execution, or the command's response if it was rejected."""
    m.finished.pop(x.id, None)
    answer = m.do(c.Revive(x.id, encode_execution(x), "ann", "fixed", key, step, value)).answers[0]
    return m.state.executions.get(x.id) or m.finished.get(x.id) or answer


def skip(m: Machine, step: int, value: bytes = b"\x09", *, path=(), key: str = "s1"):
    return m.do(c.SkipStep("x", step, path, value, "ann", "why", key)).answers[0]


def fork(m: Machine, x, step: str, *, id: str = "y", key: str | None = None, **more):
    program = m.state.definitions[x.plan].program
    made = build_fork(x, program, step, id=id, **({"inputs": None, "results": {}} | more))
    if isinstance(made, str):
        return made
    return m.do(c.Fork(id, encode_execution(made), step, x.tenant, "ann", "why", key)).answers[0]


# ---- retry -----------------------------------------------------------------------------------------------------


def test_a_retry_runs_the_failed_step_again_and_keeps_what_was_done():
    plan = make_plan(
        [Seg(effect="write"), Seg(effect="write", after=[0], policy=retrying(2)), Seg(after=[1])]
    )
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, done(plan, 0))
    m.report(x, 1, failed("s1"))
    m.do(c.TimerFired("x", 1, (), m.attempt(x, 1).number), after=1000.0)
    m.report(x, 1, failed("s1"))
    assert x.status == "failed"
    again = revive(m, x)
    assert again is not x
    assert (again.status, again.error, open_segments(again)) == ("", None, [1])
    assert again.outputs == {0: b"\x01"}
    attempt = m.attempt(again, 1)
    assert (attempt.number, attempt.failures) == (SECOND, 0)  # the failure count is reset
    program = m.state.definitions[again.plan].program
    key = task_for(ReadyAttempt(again, again, attempt, attempt.number, program), None).idempotency_key
    assert key == "x:s1:g1"
    m.do(c.Completed("x", 1, (), 2, done(plan, 1)))  # a report from before the retry
    assert m.fx.dropped == 1
    m.report(again, 1, failed("s1"))
    assert m.attempt(again, 1).stage == Stage.BACKOFF  # there are two attempts again
    m.do(c.TimerFired("x", 1, (), m.attempt(again, 1).number), after=1000.0)
    m.report(again, 1, done(plan, 1))
    m.report(again, 2, done(plan, 2))
    assert again.status == "completed"
    types = [event.type for event in expand(again.journal, plan)]
    assert types.count("execution_failed") == types.count("execution_retried") == 1
    assert types[-1] == "execution_completed"


def test_branches_that_were_stopped_by_the_failure_run_again_and_late_results_count():
    plan = make_plan([Seg(), Seg(), Seg(effect="wait"), Seg(after=[0, 1, 2]), Seg(after=[(1, "if")])])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 2, waits(plan, 2, duration_s=60.0))
    m.report(x, 0, failed("s0"))
    assert x.ending == "failed"
    m.report(x, 1, done(plan, 1, live=[3]))  # while it was ending: its conditional edge was live
    assert x.status == "failed"
    again = revive(m, x)
    assert open_segments(again) == [0, 2, 4]
    for segment in (0, 2):
        m.report(again, segment, done(plan, segment))
    assert open_segments(again) == [4, 3]


def test_a_branch_that_was_not_taken_stays_untaken():
    plan = make_plan([Seg(), Seg(after=[(0, "if")]), Seg(after=[(0, "if")]), Seg(after=[2]), Seg(after=[1])])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, done(plan, 0, live=[0]))
    m.report(x, 1, failed("s1"))
    again = revive(m, x)
    assert open_segments(again) == [1]
    m.report(again, 1, done(plan, 1))
    m.report(again, 4, done(plan, 4))
    assert again.status == "completed"
    assert set(again.outputs) == {0, 1, 4}


def test_a_retry_restores_the_shared_state_and_signals_of_language_version_1():
    plan = chain(3, level=1)
    m = Machine(plan)
    x = m.start(plan)
    m.do(c.Signal("x", "later", b"\x05"))
    result = done(plan, 0)
    m.report(x, 0, SegmentResult(result.outputs, (), b"state", result.timings))
    m.report(x, 1, failed("s1"))
    again = revive(m, x)
    assert (again.shared, again.signals) == (b"state", {"later": [b"\x05"]})
    assert open_segments(again) == [1]


def test_a_failed_loop_starts_again():
    plan = make_plan([Seg(effect="read", body=1), Seg(effect="read", scope=1)])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, spawns(plan, 0, [b"\x00"] * 3))
    m.report(x, 1, failed("s1"), path=(0,))
    m.report(x, 1, done(plan, 1), path=(1,))
    assert x.status == "failed"
    again = revive(m, x)
    assert open_attempts(again) == [(0, (), Stage.ACTIVE)]
    m.report(again, 0, spawns(plan, 0, [b"\x00"]))
    assert m.attempt(again, 1, (0,)).number == SECOND


def test_a_retry_restarts_the_execution_timeout():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan, timeout_s=10.0)
    m.do(c.TimerFired("x", -1, (), 0), after=11.0)
    m.report(x, 0, failed("s0"))
    assert x.error.code == "timeout"
    again = revive(m, x)
    assert again.deadline == m.now + 10.0
    assert [timer.key.segment for timer in m.fx.timers] == [-1]


def test_a_repeated_retry_changes_nothing_and_another_one_is_refused():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, failed("s0"))
    again = revive(m, x)
    before = encode_execution(again)
    record = encode_execution(x)
    assert m.do(c.Revive("x", record, "", "", "r1")).answers == [again]
    assert encode_execution(again) == before
    assert m.do(c.Revive("x", record, "", "", "r2")).answers == [CommandRefused("conflict", transcribed("x"))]


def test_a_retry_needs_a_dropped_definition_to_be_sent_again():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, failed("s0"))
    m.do(c.DropDefinitions([plan.hash]))
    assert revive(m, x).code == "definition_unknown"
    from tests.unit.coordinator.plans import put

    m.do(put(plan), c.Revive("x", encode_execution(x), "", "", "r"))
    assert open_segments(m.state.executions["x"]) == [0]


# ---- skip ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["timer", "signal", "backoff", "queued", "held"])
def test_a_waiting_step_is_skipped_with_a_value(kind):
    plan = make_plan([Seg(effect="read", policy=retrying(3)), Seg(after=[0])])
    m = Machine(plan)
    x = m.start(plan)
    if kind == "timer":
        m.report(x, 0, waits(plan, 0, duration_s=60.0))
    elif kind == "signal":
        m.report(x, 0, waits(plan, 0, "signal", name="go"))
    elif kind == "backoff":
        m.report(x, 0, failed("s0"))
    elif kind == "held":
        m.do(c.Pause("x", "", "", "p"))
        m.do(c.AttemptWithheld("x", 0, (), 1))
    assert skip(m, 0, b"\x09") is x
    assert x.outputs == {0: b"\x09"}
    assert open_segments(x) == [1]
    assert skip(m, 0, b"\x08") is x  # a repetition
    assert x.outputs == {0: b"\x09"}
    event = next(e for e in expand(x.journal, plan) if e.type == "step_skipped")
    assert (event.step, event.detail) == ("s0", {"by": "ann", "reason": "why", "given": True})


def test_skipping_a_child_workflow_step_cancels_the_child():
    from node.language import codec

    wait, child_plan = chain(1, effect="wait"), make_plan([Seg(effect="write")], name="child")
    m = Machine(wait, child_plan)
    m.do(c.RegisterWorkflow("child", child_plan.hash, "", ""))
    x = m.start(wait)
    request = {"workflow_id": "child", "version": None, "inputs": {}, "on_cancel": "cancel"}
    m.report(x, 0, waits(wait, 0, "child", name="child", data=codec.encode(request)))
    child = m.state.executions[m.attempt(x, 0).name or ""]
    skip(m, 0)
    assert (x.status, child.ending) == ("completed", "cancelled")


def test_a_step_in_a_loop_is_skipped_by_its_path():
    plan = make_plan([Seg(effect="read", body=1), Seg(effect="read", scope=1)])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, spawns(plan, 0, [b"\x00"] * 2))
    skip(m, 1, b"\x07", path=(0,))
    m.report(x, 1, done(plan, 1), path=(1,))
    assert m.attempt(x, 0).resume is not None
    assert b"\x92\x07\x01" in m.attempt(x, 0).resume


def test_a_rejected_skip_says_why():
    plan = make_plan(
        [
            Seg(),
            Seg(after=[0]),
            Seg(effect="read", body=1),
            Seg(effect="read", scope=1),
            Seg(steps=2, effect="read"),
            Seg(),
            Seg(after=[(5, "if")]),
        ]
    )
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 2, spawns(plan, 2, [b"\x00"] * 2))

    def why(step, path=()):
        answer = skip(m, step, path=path)
        assert isinstance(answer, CommandRefused)
        assert answer.code == "conflict"
        return answer.message

    assert why(1) == transcribed("s1")
    assert why(2) == transcribed("s2")
    assert why(3, (7,)) == transcribed("s3", "[7]")
    assert why(4) == transcribed("s4", "s5")
    assert why(5) == transcribed()
    assert why(6) == transcribed()
    m.report(x, 0, done(plan, 0))
    assert why(0) == transcribed("s0", "done")
    m.do(c.Cancel("x", ""))
    assert why(1) == transcribed("x", "(cancelled)")


def test_a_failed_execution_goes_on_when_its_failed_step_is_skipped():
    plan = chain(3)
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, done(plan, 0))
    m.report(x, 1, failed("s1"))
    again = revive(m, x, step=1, value=b"\x09")
    assert (again.outputs, open_segments(again)) == ({0: b"\x01", 1: b"\x09"}, [2])
    m.report(again, 2, done(plan, 2))
    assert again.status == "completed"


def test_skipping_the_last_step_of_a_failed_execution_completes_it():
    plan = chain(1)
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, failed("s0"))
    again = revive(m, x, step=0, value=b"\x09")
    assert (again.status, again.outputs) == ("completed", {0: b"\x09"})


def test_a_skip_may_complete_an_execution_in_one_batch_with_the_end_of_its_definition():
    plan = chain(1, policy=StepPolicy(concurrency=Concurrency(1)))
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, failed("s0"))
    m.finished.clear()
    m.do(c.Revive("x", encode_execution(x), "ann", "", "r1", 0, b"\x09"), c.DropDefinitions([plan.hash]))
    assert m.finished["x"].status == "completed"


# ---- fork ------------------------------------------------------------------------------------------------------


def test_a_fork_inherits_the_results_from_before_its_step():
    plan = make_plan([Seg(), Seg(after=[0]), Seg(after=[1]), Seg(after=[0])])
    m = Machine(plan)
    x = m.start(plan, context=b"\x81\xa1n\x01")
    m.report(x, 0, done(plan, 0))
    m.report(x, 1, done(plan, 1))
    answer = fork(m, x, "s2")
    assert isinstance(answer, StartAccepted)
    y = answer.execution
    assert open_segments(y) == [2, 3]  # s3 had not ended: it runs here too
    assert (y.outputs, y.context, y.origin) == ({0: b"\x01", 1: b"\x01"}, x.context, "x")
    assert open_segments(x) == [3, 2]  # the source execution continues
    for segment in (2, 3):
        m.report(y, segment, done(plan, segment))
    assert y.status == "completed"
    event = next(e for e in expand(y.journal, plan) if e.type == "execution_forked")
    assert event.detail == {"origin": "x", "by": "ann", "reason": "why"}
    assert event.step == "s2"


def test_a_fork_of_an_ended_execution_with_edited_inputs_and_results():
    plan = chain(3, level=2)
    m = Machine(plan)
    x = m.start(plan)
    for segment in range(3):
        m.report(x, segment, done(plan, segment))
    assert x.status == "completed"
    answer = fork(m, x, "s1", inputs=b"\x80", results={"s0": b"\x07"})
    y = answer.execution
    assert (open_segments(y), y.outputs, y.context) == ([1], {0: b"\x07"}, b"\x80")
    whole = fork(m, x, "s0", id="z").execution
    assert (open_segments(whole), whole.outputs) == ([0], {})


def test_a_fork_keeps_the_branch_that_was_taken():
    plan = make_plan([Seg(), Seg(after=[(0, "if")]), Seg(after=[(0, "if")]), Seg(after=[1, 2])])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, done(plan, 0, live=[1]))
    m.report(x, 2, done(plan, 2))
    m.report(x, 3, done(plan, 3))
    y = fork(m, x, "s2").execution
    assert open_segments(y) == [2]
    z = fork(m, x, "s3", id="z").execution
    assert open_segments(z) == [3]


def test_a_rejected_fork_says_why():
    plan = make_plan([Seg(effect="read", body=1), Seg(effect="read", scope=1), Seg(after=[0])])
    m = Machine(plan, chain(3, level=1))
    x = m.start(plan)
    assert fork(m, x, "nope") == transcribed("nope")
    assert fork(m, x, "s1") == transcribed("s1", "s0")
    assert fork(m, x, "s0", results={"s2": b"\x01"}) == transcribed("s2", "s0")
    one = chain(3, level=1)
    y = m.start(one, "w")
    for segment in range(2):
        m.report(y, segment, done(one, segment))
    assert fork(m, y, "s1") == transcribed()


def test_a_language_1_fork_starts_at_the_failed_step_with_its_state():
    plan = chain(3, level=1)
    m = Machine(plan)
    x = m.start(plan)
    result = done(plan, 0)
    m.report(x, 0, SegmentResult(result.outputs, (), b"state", result.timings))
    m.report(x, 1, failed("s1"))
    y = fork(m, x, "s1").execution
    assert (open_segments(y), y.shared, y.outputs) == ([1], b"state", {0: b"\x01"})


def test_a_repeated_fork_is_one_fork():
    plan = chain(2)
    m = Machine(plan)
    x = m.start(plan)
    y = fork(m, x, "s0", key="k").execution
    again = fork(m, x, "s0", key="k")
    assert (again.id, again.execution, again.deduplicated) == ("y", y, True)
    # the client retries with the same key and a new id
    other = fork(m, x, "s0", id="z", key="k")
    assert (other.id, other.deduplicated) == ("y", True)


# ---- limits by key ---------------------------------------------------------------------------------------------


def test_forks_derive_keys_from_their_own_inputs_and_terminating_releases_the_slot():
    policy = StepPolicy(concurrency=Concurrency(1, "inputs.account", "queue"))
    plan = make_plan([Seg(effect="read", policy=policy)])
    m = Machine(plan)
    x = m.start(plan, context=codec.encode({"account": "a"}))
    same = fork(m, x, "s0", id="same").execution
    other = fork(m, x, "s0", id="other", inputs=codec.encode({"account": "b"})).execution
    assert [Stage(one.attempts[0].stage) for one in (x, same, other)] == [
        Stage.ACTIVE,
        Stage.SLOT,
        Stage.ACTIVE,
    ]
    m.do(c.Terminate("x", "", "", "t"))
    assert same.attempts[0].stage == Stage.ACTIVE


def test_a_retried_execution_asks_for_its_slot_again():
    policy = StepPolicy(concurrency=Concurrency(1, "inputs.account", "queue"))
    plan = make_plan([Seg(effect="read", policy=policy)])
    m = Machine(plan)
    account = codec.encode({"account": "a"})
    x = m.start(plan, context=account)
    m.report(x, 0, failed("s0"))
    y = m.start(plan, "y", context=account)
    again = revive(m, x)
    assert (y.attempts[0].stage, again.attempts[0].stage) == (Stage.ACTIVE, Stage.SLOT)
    skip_ = m.do(c.SkipStep("y", 0, (), b"\x01", "", "", "s")).answers[0]
    assert skip_ is y
    assert again.attempts[0].stage == Stage.ACTIVE
