"""The idempotency key of an in-doubt write that an operator retries."""

from __future__ import annotations

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.feature_levels import LEVEL
from tests.unit.coordinator.executions.test_long_loops import DEAD_LETTER_POLICY, key_of
from tests.unit.coordinator.plans import Machine, Seg, failed, make_plan, retrying


def test_a_write_keeps_its_key_when_it_was_redriven_and_did_not_run_again() -> None:
    plan = make_plan([Seg(effect="write", policy=DEAD_LETTER_POLICY), Seg(effect="write")])
    m = Machine(plan)
    m.do(c.RaiseLevel(LEVEL))
    x = m.start(plan)
    m.report(x, 0, failed("s0", code="timeout"))
    m.do(c.RedriveDeadLettersCommand([m.attempt(x, 0).dead]))
    m.report(x, 1, failed("s1"))
    m.do(c.Withdrawn(x.id, 0, (), m.attempt(x, 0).number))
    del m.finished[x.id]
    m.do(c.Revive(x.id, encode_execution(x), "ann", "", "key"))
    assert key_of(m, 0, ()) == "x:s0"


@pytest.mark.parametrize(
    ("level", "code", "retryable", "end"),
    [
        (19, "schedule_to_start", True, ""),
        (19, "http_status", True, ""),
        (19, "http_status", False, ":g1"),
        (LEVEL, "schedule_to_start", True, ""),
        (LEVEL, "http_status", False, ""),
    ],
)
def test_a_later_attempt_does_not_settle_the_outcome_of_earlier_ones(
    level: int, code: str, retryable: bool, end: str
) -> None:
    plan = make_plan([Seg(effect="write", policy=retrying(2))])
    m = Machine(plan)
    m.do(c.RaiseLevel(level))
    x = m.start(plan)
    m.report(x, 0, failed("s0", code="timeout"))
    m.do(c.TimerFired(x.id, 0, (), m.attempt(x, 0).number), after=100.0)
    m.report(x, 0, failed("s0", code=code, retryable=retryable))
    del m.finished[x.id]
    m.do(c.Revive(x.id, encode_execution(x), "ann", "", "key"))
    assert key_of(m, 0, ()) == f"x:s0{end}"
