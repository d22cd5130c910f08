"""An execution knows whose logins have started it."""

from __future__ import annotations

import pytest

from node.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.initiators import initiators_max
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import Execution, encode_execution
from node.language import codec
from tests.unit.coordinator.plans import Machine, Seg, failed, make_plan, start, waits

ANN = Caller("token:4f1c (ann)", "default", "operator", "token")
BOB = Caller("jwt:bob", "default", "operator", "jwt")
ROOT = Caller("local:root", "default", "admin", "local")
PLAN = make_plan([Seg(), Seg(after=[0])])


def machine(level: int = 5) -> Machine:
    it = Machine(PLAN)
    it.do(c.MemberUp("n1", "a:1", "a:2", "voter", "1", 1, None, {}, 5))
    it.do(c.RaiseLevel(level))
    return it


def begun(it: Machine, id: str = "x", by: Caller | None = ANN) -> Execution:
    it.do(start(PLAN, id, by_admin=by is ROOT), by=by)
    return it.state.executions[id]


def who(x: Execution) -> tuple[tuple[str, ...] | None, bool]:
    return x.started_by, x.by_admin


@pytest.mark.parametrize(
    ("by", "known"),
    [
        (ANN, ((ANN.subject,), False)),
        (ROOT, ((ROOT.subject,), True)),
        (None, ((), False)),
        (Caller("schedule:nightly", "default", "", "schedule"), ((), False)),
        (Caller("hook:shop", "default", "", "hook"), ((), False)),
    ],
)
def test_whoever_starts_it_is_known_and_of_a_schedule_or_hook_nobody(
    by: Caller | None, known: object
) -> None:
    assert who(begun(machine(), by=by)) == known


def test_who_started_it_is_not_kept_before_every_member_knows_the_field() -> None:
    assert who(begun(machine(level=4))) == (None, False)


def test_whoever_retries_it_has_started_it_too() -> None:
    it = machine()
    it.report(begun(it), 0, failed(retryable=False))
    record = encode_execution(it.finished.pop("x"))
    it.do(c.Revive("x", record, BOB.subject, "", "k"), by=BOB)
    assert who(it.state.executions["x"]) == ((ANN.subject, BOB.subject), False)


def test_a_fork_is_of_those_who_started_its_origin_and_of_who_forked_it() -> None:
    it = machine()
    fork = build_fork(begun(it), Program(PLAN), "s0", id="y", inputs=None, results={})
    assert isinstance(fork, Execution)
    it.do(c.Fork("y", encode_execution(fork), "s0", "default", BOB.subject, ""), by=BOB)
    assert who(it.state.executions["y"]) == ((ANN.subject, BOB.subject), False)


def test_what_a_step_starts_is_of_those_who_started_its_execution() -> None:
    it = machine()
    it.do(c.RegisterWorkflow("self", PLAN.hash, "", ""))
    x = begun(it)
    request = codec.encode({"workflow_id": "self"})
    it.report(x, 0, waits(PLAN, 0, "child", name="self", data=request))
    [child] = [each for each in it.state.executions.values() if each is not x]
    assert who(child) == ((ANN.subject,), False)


def test_more_askers_than_are_kept_apart_are_known_to_be_more() -> None:
    it = machine()
    begun(it)
    for number in range(initiators_max + 5):
        it.report(it.state.executions["x"], 0, failed(retryable=False))
        record = encode_execution(it.finished.pop("x"))
        by = Caller(f"local:u{number}", "default", "operator", "local")
        it.do(c.Revive("x", record, "", "", f"k{number}"), by=by)
    assert len(it.state.executions["x"].started_by or ()) == initiators_max + 1
