"""A supplied result that only a runner can apply, because its task has other steps, is never lost."""

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.retries.findings import add_to_record
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.coordinator.state.executions.retry_state import Finding
from node.coordinator.state.feature_levels import LEVEL
from node.language.messages import StepPolicy
from tests.unit.coordinator.plans import Machine, Seg, done, failed, make_plan, retrying, waits

VALUE = b"\x07"
DEAD_LETTER = StepPolicy(on_exhausted="dead_letter")


def started(*segments, undoes=None):
    plan = make_plan(segments)
    plan = replace(plan, bodies=tuple(replace(body, undoes=undoes) for body in plan.bodies))
    machine = Machine(plan)
    machine.do(c.RaiseLevel(LEVEL))
    return machine, plan, machine.start(plan)


def retried(machine, x):
    del machine.finished[x.id]
    machine.do(c.Revive(x.id, encode_execution(x), "ann", "", ""))
    return machine.state.executions[x.id]


def lose(machine, x):
    machine.do(c.Lost(x.id, 0, (), machine.attempt(x, 0).number, "runner_died", "signal 9", False))


@pytest.mark.parametrize("policy", [retrying(2), DEAD_LETTER], ids=["in backoff", "dead letter"])
def test_a_resolved_write_is_not_sent_by_a_retry_if_another_step_fails_before_its_task_runs(policy):
    machine, _, x = started(Seg(2, "write", policy=policy), Seg())
    lose(machine, x)
    machine.do(c.Pause(x.id, "ann", "", ""), c.ResolveWrite(x.id, "s1", (), VALUE, "ann", "", ""))
    machine.report(x, 1, failed("s2"))
    assert x.status == "failed"
    assert machine.attempt(retried(machine, x), 0).stop.results == {"s1": VALUE}


def test_a_resolved_write_is_not_in_doubt_again_if_the_worker_that_applies_the_result_is_lost():
    machine, _, x = started(Seg(2, "write", policy=DEAD_LETTER))
    lose(machine, x)
    machine.do(c.ResolveDeadLetterCommand(machine.attempt(x, 0).dead, VALUE))
    lose(machine, x)
    attempt = machine.attempt(x, 0)
    assert (attempt.stage, attempt.stop.results, x.retry_state.in_doubt) == (Stage.ACTIVE, {"s1": VALUE}, {})


def test_the_timer_of_an_earlier_step_does_not_end_the_task_of_a_skipped_step():
    machine, plan, x = started(Seg(3, "wait"))
    machine.report(x, 0, failed("s2"))
    program = machine.fx.finished[0].definition.program
    add_to_record(x, program, Finding("s2", (), VALUE, "ann", "", "", is_skip=True))
    x = retried(machine, x)
    machine.report(x, 0, waits(plan, 0, duration_s=1.0))
    machine.do(c.TimerFired(x.id, 0, (), machine.attempt(x, 0).number), after=1.0)
    attempt = machine.attempt(x, 0)
    assert (attempt.stage, attempt.stop.results) == (Stage.ACTIVE, {"s2": VALUE})


def test_a_refused_write_that_is_skipped_gets_no_compensation():
    machine, plan, x = started(Seg(effect="write"), Seg(after=[(0, "if")]), Seg(scope=1), undoes=0)
    machine.report(x, 0, failed("s0", code="http_status", retryable=False))
    program = machine.fx.finished[0].definition.program
    add_to_record(x, program, Finding("s0", (), VALUE, "ann", "", "", is_skip=True))
    x = retried(machine, x)
    machine.report(x, 0, done(plan, 0, VALUE, live=[0]))
    assert (x.status, x.saga.pending) == ("", {})
