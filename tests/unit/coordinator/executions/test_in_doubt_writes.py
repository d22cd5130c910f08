"""The idempotency key of an in-doubt write that an operator retries."""

from __future__ import annotations

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Execution, encode_execution
from node.coordinator.state.feature_levels import LEVEL
from node.language.messages import SegmentResult, StepError
from tests.unit.coordinator.executions.test_long_loops import DEAD_LETTER_POLICY, key_of
from tests.unit.coordinator.plans import Machine, Seg, failed, make_plan, retrying, spawns, with_error_edges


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


def raised(in_doubt: bool | None = None) -> SegmentResult:
    """Return the result of a step that has raised `StepFailed`. `in_doubt` is False for `no_effect=True`."""
    return SegmentResult(
        {}, (), None, {}, StepError("mine", "no", "s0", type="StepFailed", in_doubt=in_doubt)
    )


def retry(m: Machine, x: Execution) -> Execution:
    del m.finished[x.id]
    m.do(c.Revive(x.id, encode_execution(x), "ann", "", f"key{x.generation}"))
    return m.state.executions[x.id]


@pytest.mark.parametrize("level", [20, LEVEL])
@pytest.mark.parametrize("is_dead_letter", [False, True])
@pytest.mark.parametrize(
    ("reports", "ends"),
    [
        ([None, None], [0, 0]),
        ([None, False], [0, 0]),
        ([False, None, False], [1, 1, 1]),
        ([False, False], [1, 2]),
    ],
)
def test_a_key_changes_only_if_every_attempt_with_it_declared_no_effect(
    level: int, is_dead_letter: bool, reports: list[bool | None], ends: list[int]
) -> None:
    """The first failure is from before the upgrade if the level is 20."""
    plan = make_plan(
        [Seg(effect="write", policy=DEAD_LETTER_POLICY) if is_dead_letter else Seg(effect="write")]
    )
    m = Machine(plan)
    m.do(c.RaiseLevel(level))
    x = m.start(plan)
    for in_doubt, end in zip(reports, ends, strict=True):
        m.report(x, 0, raised(in_doubt))
        assert x.retry_state is None or not x.retry_state.in_doubt
        m.do(c.RaiseLevel(LEVEL))
        if is_dead_letter:
            m.do(c.RedriveDeadLettersCommand([m.attempt(x, 0).dead]))
        else:
            x = retry(m, x)
        assert key_of(m, 0, ()) == "x:s0" + (f":{'r' if is_dead_letter else 'g'}{end}" if end else "")


def test_a_later_refusal_in_the_same_run_does_not_change_the_key() -> None:
    plan = make_plan([Seg(effect="write", policy=retrying(2))])
    m = Machine(plan)
    m.do(c.RaiseLevel(LEVEL))
    x = m.start(plan)
    m.report(x, 0, raised())
    m.do(c.TimerFired(x.id, 0, (), m.attempt(x, 0).number), after=100.0)
    m.report(x, 0, raised(False))
    retry(m, x)
    assert key_of(m, 0, ()) == "x:s0"


def test_a_loop_retains_no_key_for_a_failure_that_its_body_handles() -> None:
    segments = [Seg(body=1), Seg(scope=1, effect="write"), Seg(scope=1, after=[(1, "if")])]
    plan = with_error_edges(make_plan(segments), 1, [0])
    m = Machine(plan)
    m.do(c.RaiseLevel(LEVEL))
    x = m.start(plan)
    m.report(x, 0, spawns(plan, 0, [b"\x01"] * 2))
    error = StepError("mine", "no", "s1", type="StepFailed")
    m.report(x, 1, SegmentResult({}, (), None, {}, error), path=(0,))
    assert (m.attempt(x, 2, (0,)).segment, x.retry_state) == (2, None)
