"""An execution records its initiators: the authenticated callers who started it."""

from __future__ import annotations

import pytest

from node.authorization.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.initiators import initiators_max
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.executions.execution import Execution, encode_execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.feature_levels import LEVEL
from node.language import codec
from node.schema.feature_levels import LEVEL_0_1
from tests.unit.coordinator.plans import Machine, Seg, failed, make_plan, start, waits

ANN = Caller("token:4f1c (ann)", "default", "operator", "token")
BOB = Caller("jwt:bob", "default", "operator", "jwt")
ROOT = Caller("local:root", "default", "admin", "local")
PLAN = make_plan([Seg(), Seg(after=[0])])


def machine(level: int = LEVEL) -> Machine:
    it = Machine(PLAN)
    it.do(c.MemberUp("n1", "a:1", "a:2", "voter", "1", 1, None, {}, LEVEL))
    it.do(c.RaiseLevel(level))
    return it


def start_execution(it: Machine, id: str = "x", by: Caller | None = ANN) -> Execution:
    it.do(start(PLAN, id, by_admin=by is ROOT), by=by)
    return it.state.executions[id]


def initiators_of(x: Execution) -> tuple[tuple[str, ...] | None, bool]:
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
def test_the_caller_is_the_initiator_and_schedules_and_webhooks_have_none(
    by: Caller | None, known: object
) -> None:
    assert initiators_of(start_execution(machine(), by=by)) == known


def test_initiators_are_not_stored_until_every_member_supports_the_field() -> None:
    assert initiators_of(start_execution(machine(level=LEVEL_0_1))) == (None, False)


def test_a_caller_who_retries_an_execution_becomes_an_initiator() -> None:
    it = machine()
    it.report(start_execution(it), 0, failed(retryable=False))
    record = encode_execution(it.finished.pop("x"))
    it.do(c.Revive("x", record, BOB.subject, "", "k"), by=BOB)
    assert initiators_of(it.state.executions["x"]) == ((ANN.subject, BOB.subject), False)


def test_a_fork_inherits_the_initiators_and_adds_the_caller_who_forked_it() -> None:
    it = machine()
    fork = build_fork(start_execution(it), Program(PLAN), "s0", id="y", inputs=None, results={})
    assert isinstance(fork, Execution)
    it.do(c.Fork("y", encode_execution(fork), "s0", "default", BOB.subject, ""), by=BOB)
    assert initiators_of(it.state.executions["y"]) == ((ANN.subject, BOB.subject), False)


def test_a_child_execution_inherits_its_parents_initiators() -> None:
    it = machine()
    it.do(c.RegisterWorkflow("self", PLAN.hash, "", ""))
    x = start_execution(it)
    request = codec.encode({"workflow_id": "self"})
    it.report(x, 0, waits(PLAN, 0, "child", name="self", data=request))
    [child] = [each for each in it.state.executions.values() if each is not x]
    assert initiators_of(child) == ((ANN.subject,), False)


def test_the_initiator_list_is_capped_at_one_above_the_limit_to_show_overflow() -> None:
    it = machine()
    start_execution(it)
    for number in range(initiators_max + 5):
        it.report(it.state.executions["x"], 0, failed(retryable=False))
        record = encode_execution(it.finished.pop("x"))
        by = Caller(f"local:u{number}", "default", "operator", "local")
        it.do(c.Revive("x", record, "", "", f"k{number}"), by=by)
    assert len(it.state.executions["x"].started_by or ()) == initiators_max + 1
