"""Dead letters in the state machine: steps that failed permanently and wait for an operator."""

from __future__ import annotations

import msgspec
import pytest

from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused, ReadyAttempt
from node.coordinator.state.executions.deadletters import (
    RECENT_ERRORS_MAX,
    DeadLetterLimits,
    fingerprint_of,
    letter_id,
    number_of,
)
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.limits import Limits
from node.coordinator.state.timers import TimerKey
from node.features.dead_letters.queries import DeadLetterFilter
from node.features.dead_letters.views import matches
from node.language import codec
from node.language.messages import RetryPolicy, StepPolicy
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from node.values.error_texts import normalize_error_text
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, Seg, done, failed, make_plan, spawns, waits


def policy(attempts: int = 1, on: str = "dead_letter", **more: object) -> StepPolicy:
    retry = RetryPolicy(max_attempts=attempts, initial_interval_s=1.0)
    return StepPolicy(retry=retry, on_exhausted=on, **more)  # type: ignore[arg-type]


def two_steps(**fields: object):
    """Return a plan with a read step, followed by a write step whose failures become dead letters."""
    fields = {"attempts": 1} | fields
    return make_plan(
        [Seg(effect="read"), Seg(effect="write", after=[0], needs=[0], policy=policy(**fields))]  # type: ignore[arg-type]
    )


def make_dead_letter(plan=None, **fields):
    """Return (machine, execution, dead letter) for an execution whose second step is dead-lettered."""
    plan = plan or two_steps(**fields)
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, done(plan, 0, b"\x07"))
    machine.report(x, 1, failed("s1", "no stock of 12 'abc'", retryable=False))
    (letter,) = machine.state.deadletters.letters.values()
    return machine, x, letter


def kinds(x, plan) -> list[str]:
    return [event.type for event in expand(x.journal, plan)]


def dead_letters_of(machine):
    return list(machine.state.deadletters.letters.values())


def test_a_step_whose_attempts_are_used_up_waits_instead_of_failing():
    plan = two_steps(attempts=2)
    machine = Machine(plan)
    x = machine.start(plan, tenant="acme")
    machine.report(x, 0, done(plan, 0, b"\x07"))
    machine.report(x, 1, failed("s1", "first 1"))
    assert dead_letters_of(machine) == []
    attempt = machine.attempt(x, 1)
    machine.do(c.TimerFired(x.id, 1, (), attempt.number), after=10.0)
    machine.report(x, 1, failed("s1", "second 2"))
    (letter,) = dead_letters_of(machine)
    assert not x.status
    assert (letter.execution_id, letter.segment, letter.path, letter.step) == ("x", 1, (), "s1")
    assert (letter.kind, letter.queue, letter.tenant, letter.attempts) == (
        "dead_letter",
        "default",
        "acme",
        2,
    )
    assert [(e.attempt, e.message) for e in letter.errors] == [(1, "first 1"), (2, "second 2")]
    assert letter.error.message == "second 2"
    assert machine.attempt(x, 1).stage == Stage.DEAD
    assert kinds(x, plan)[-2:] == ["step_scheduled", "step_dead_lettered"]


def test_a_non_retryable_error_creates_a_dead_letter_at_once():
    _, _, letter = make_dead_letter(attempts=5)
    assert letter.attempts == 1


def test_an_in_doubt_write_becomes_a_dead_letter_when_no_attempt_is_left():
    plan = two_steps()
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, done(plan, 0))
    machine.do(c.Lost(x.id, 1, (), machine.attempt(x, 1).number, "worker_lost", "gone", False))
    (letter,) = dead_letters_of(machine)
    assert letter.error.code == "outcome_unknown"
    assert machine.state.granted == {}


def test_only_the_last_errors_are_kept():
    plan = two_steps(attempts=9)
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, done(plan, 0))
    for number in range(9):
        machine.report(x, 1, failed("s1", f"error {number}" + "!" * 5000))
        attempt = machine.attempt(x, 1)
        if attempt.stage == Stage.BACKOFF:
            machine.do(c.TimerFired(x.id, 1, (), attempt.number), after=1000.0)
    (letter,) = dead_letters_of(machine)
    assert [error.attempt for error in letter.errors] == [5, 6, 7, 8, 9]
    assert len(letter.errors) == RECENT_ERRORS_MAX
    assert max(len(error.message) for error in letter.errors) == 1000
    assert len(letter.error.message) > 5000


def test_a_late_report_of_the_dead_attempt_is_fenced_off():
    machine, x, letter = make_dead_letter()
    number = machine.attempt(x, 1).number
    for stale in (number - 1, number):
        fx = machine.do(c.Completed(x.id, 1, (), stale, done(two_steps(), 1)))
        assert fx.dropped == 1
    assert dead_letters_of(machine) == [letter]


def test_a_redrive_uses_a_new_key_generation_and_resets_the_attempt_count():
    plan = two_steps(attempts=2)
    machine, x, letter = make_dead_letter(plan)
    before = machine.attempt(x, 1).number
    fx = machine.do(c.RedriveDeadLettersCommand([letter.number]))
    assert fx.answers == [[letter.number]]
    assert dead_letters_of(machine) == []
    (ready,) = fx.ready
    task = task_for(ready, None)
    assert task.idempotency_key == "x:s1:r1"
    assert task.attempt > before
    assert task.inputs == {0: b"\x07"}
    machine.report(x, 1, failed("s1", "again"))
    attempt = machine.attempt(x, 1)
    assert attempt.stage == Stage.BACKOFF, "the first of two attempts"
    machine.do(c.TimerFired(x.id, 1, (), attempt.number), after=10.0)
    machine.report(x, 1, failed("s1", "and again"))
    (second,) = dead_letters_of(machine)
    assert second.number > letter.number
    assert second.generation == 1
    assert [error.message for error in second.errors] == ["again", "and again"]
    machine.do(c.RedriveDeadLettersCommand([second.number]))
    machine.report(x, 1, done(plan, 1))
    assert x.status == "completed"
    assert "dead_letter_redriven" in kinds(x, plan)


def test_a_late_report_of_an_iteration_is_dropped_after_its_loop_was_redriven():
    plan = make_plan([Seg(body=1, policy=policy()), Seg(scope=1)])
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, spawns(plan, 0, [b"\x0a"]))
    before = machine.attempt(x, 1, (0,)).number
    machine.report(x, 1, failed("s1"), path=(0,))
    machine.do(c.RedriveDeadLettersCommand([dead_letters_of(machine)[0].number]))
    machine.report(x, 0, spawns(plan, 0, [b"\x0a"]))
    assert machine.do(c.Completed(x.id, 1, (0,), before, failed("s1"))).dropped == 1


def test_a_redrive_has_all_attempts_again_after_all_were_used_up():
    plan = two_steps(attempts=2)
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, done(plan, 0))
    for generation in (0, 1):
        machine.report(x, 1, failed("s1"))
        attempt = machine.attempt(x, 1)
        assert attempt.stage == Stage.BACKOFF, f"the first attempt of generation {generation}"
        machine.do(c.TimerFired(x.id, 1, (), attempt.number), after=10.0)
        machine.report(x, 1, failed("s1"))
        (letter,) = dead_letters_of(machine)
        assert (letter.generation, letter.attempts) == (generation, 2)
        machine.do(c.RedriveDeadLettersCommand([letter.number]))


def test_a_failure_handled_by_an_error_port_creates_no_dead_letter():
    plan = make_plan([Seg(effect="write", policy=policy()), Seg(after=[(0, "if")])])
    handled = msgspec.structs.replace(plan.segments[0], error_edges=(0,))
    plan = msgspec.structs.replace(plan, segments=(handled, plan.segments[1]))
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, failed("s0"))
    assert dead_letters_of(machine) == []
    machine.report(x, 1, done(plan, 1))
    assert x.status == "completed"


def test_a_dead_letter_is_redriven_once_despite_repeated_requests():
    machine, _, letter = make_dead_letter()
    machine.do(c.RedriveDeadLettersCommand([letter.number]))
    (answer,) = machine.do(c.RedriveDeadLettersCommand([letter.number])).answers
    assert isinstance(answer, CommandRefused)
    assert answer.code == "not_found"
    assert machine.do(c.RedriveDeadLettersCommand([letter.number, 77])).answers == [[]]
    assert machine.state.deadletters.totals.redriven == 1


def test_an_edited_input_goes_to_the_step_alone_and_stays_for_later_attempts():
    plan = two_steps(attempts=2)
    machine, x, letter = make_dead_letter(plan)
    fx = machine.do(c.RedriveDeadLettersCommand([letter.number], b"\x09"))
    assert task_for(fx.ready[0], None).inputs == {0: b"\x09"}
    assert x.outputs[0] == b"\x07"
    machine.report(x, 1, failed("s1"))
    fx = machine.do(c.TimerFired(x.id, 1, (), machine.attempt(x, 1).number), after=10.0)
    assert task_for(fx.ready[0], None).inputs == {0: b"\x09"}
    machine.report(x, 1, done(plan, 1))
    assert x.status == "completed"
    assert machine.state.held == 0


def body_plan(**more):
    return make_plan(
        [
            Seg(effect="wait", body=1),
            Seg(effect="write", scope=1, policy=policy()),
            Seg(after=[1], scope=1, needs=[1]),
        ]
    )


def in_a_loop():
    plan = body_plan()
    machine = Machine(plan)
    x = machine.start(plan)
    items = [codec.encode({"item": float(n), "index": float(n), "outer": None}) for n in range(2)]
    machine.report(x, 0, spawns(plan, 0, items))
    machine.report(x, 1, failed("s1"), path=(1,))
    (letter,) = dead_letters_of(machine)
    return plan, machine, x, letter


def test_an_edited_item_is_passed_to_the_body_of_its_iteration():
    plan, machine, x, letter = in_a_loop()
    assert letter.path == (1,)
    fx = machine.do(c.RedriveDeadLettersCommand([letter.number], codec.encode("new")))
    task = task_for(fx.ready[0], None)
    assert codec.decode(task.item) == {"item": "new", "index": 1.0, "outer": None}
    assert task.idempotency_key == "x:s1:1:r1"
    machine.report(x, 1, done(plan, 1), path=(1,))
    machine.report(x, 1, done(plan, 1), path=(0,))


def test_an_undecodable_item_cannot_be_edited():
    plan = make_plan([Seg(body=1), Seg(scope=1, policy=policy())])
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, spawns(plan, 0, [b"\xc1"]))
    m.report(x, 1, failed("s1"), path=(0,))
    (number,) = m.state.deadletters.letters
    assert m.do(c.RedriveDeadLettersCommand([number], b"\x01")).answers[0].code == "conflict"


def test_a_loop_waits_for_its_dead_letter():
    plan, machine, x, letter = in_a_loop()
    machine.report(x, 1, done(plan, 1), path=(0,))
    machine.report(x, 2, done(plan, 2), path=(0,))
    assert machine.attempt(x, 0).stage == Stage.LOOP
    machine.do(c.PurgeDeadLettersCommand([letter.number]))
    assert x.status == "failed"


@pytest.mark.parametrize(
    ("segments", "level"),
    [
        ([Seg(effect="write", policy=policy())], 2),
        (
            [Seg(), Seg(), Seg(effect="write", after=[0, 1], needs=[0, 1], policy=policy())],
            2,
        ),
        ([Seg(), Seg(effect="write", after=[(0, "if")], needs=[0], policy=policy())], 2),
        ([Seg(), Seg(steps=2, effect="write", after=[0], needs=[0], policy=policy())], 2),
        ([Seg(), Seg(effect="write", after=[0], needs=[0], policy=policy())], 1),
    ],
)
def test_an_edit_is_refused_where_the_step_would_not_get_just_that_value(segments, level):
    plan = make_plan(segments, level=level)
    machine = Machine(plan)
    x = machine.start(plan)
    last = len(segments) - 1
    for segment in range(last):
        machine.report(x, segment, done(plan, segment, live=[0]))
    machine.report(x, last, failed(None))
    (letter,) = dead_letters_of(machine)
    (answer,) = machine.do(c.RedriveDeadLettersCommand([letter.number], b"\x09")).answers
    assert isinstance(answer, CommandRefused)
    assert answer.code == "conflict"
    assert answer.message == transcribed()
    assert dead_letters_of(machine) == [letter]


def test_a_purge_ends_the_execution_with_the_error_that_the_step_had():
    machine, x, letter = make_dead_letter()
    assert machine.do(c.PurgeDeadLettersCommand([letter.number])).answers == [[letter.number]]
    assert x.status == "failed"
    assert x.error is not None
    assert x.error.message == "no stock of 12 'abc'"
    assert kinds(x, two_steps())[-3:] == ["dead_letter_purged", "step_failed", "execution_failed"]


def test_resolving_a_dead_letter_uses_the_given_value_as_the_result():
    plan = make_plan([Seg(effect="write", policy=policy()), Seg(effect="read", after=[0], needs=[0])])
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, failed("s0"))
    (letter,) = dead_letters_of(machine)
    fx = machine.do(c.ResolveDeadLetterCommand(letter.number, b"\x2a"))
    assert task_for(fx.ready[0], None).inputs == {0: b"\x2a"}
    machine.report(x, 1, done(plan, 1))
    assert x.status == "completed"
    assert x.outputs[0] == b"\x2a"
    assert "dead_letter_resolved" in kinds(x, plan)


def test_a_value_is_refused_where_the_ports_of_the_step_decide_what_follows():
    plan = make_plan([Seg(effect="write", policy=policy()), Seg(after=[(0, "if")])])
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, failed("s0"))
    (letter,) = dead_letters_of(machine)
    (answer,) = machine.do(c.ResolveDeadLetterCommand(letter.number, b"\x2a")).answers
    assert isinstance(answer, CommandRefused)
    assert "the port that it takes" in answer.message
    assert dead_letters_of(machine) == [letter]


def test_an_expired_dead_letter_is_treated_as_purged():
    machine, x, letter = make_dead_letter()
    assert letter.expires == pytest.approx(machine.now + 30 * 86400)
    timer = next(t for t in machine.fx.timers if t.key.segment == 1)
    assert timer.due == letter.expires
    machine.do(c.TimerFired(x.id, 1, (), timer.key.attempt), after=60.0)
    assert dead_letters_of(machine) == [letter], "not before its time"
    machine.do(c.TimerFired(x.id, 1, (), timer.key.attempt), after=30 * 86400.0)
    assert x.status == "failed"
    assert machine.state.deadletters.totals.expired == 1


@pytest.mark.parametrize("level", [LEVEL_0_23, LEVEL_0_24])
def test_an_in_doubt_write_never_expires_even_if_it_failed_before_the_upgrade(level):
    plan = two_steps()
    machine = Machine(plan)
    machine.state.level = level
    x = machine.start(plan)
    machine.report(x, 0, done(plan, 0, b"\x07"))
    machine.report(x, 1, failed("s1", "no response", code="timeout", retryable=False))
    assert bool(dead_letters_of(machine)[0].expires) == (level == LEVEL_0_23)
    machine.do(c.RaiseLevel(LEVEL_0_24))
    machine.do(c.TimerFired(x.id, 1, (), machine.attempt(x, 1).number), after=31 * 86400.0)
    assert (x.status, [each.expires for each in dead_letters_of(machine)]) == ("", [0.0])


def test_a_redrive_clears_the_expiry_timer():
    machine, x, letter = make_dead_letter()
    timer = next(t for t in machine.fx.timers if t.key.segment == 1)
    fx = machine.do(c.RedriveDeadLettersCommand([letter.number]))
    assert timer in fx.timers_cleared
    assert timer.key == TimerKey(x.id, 1, (), timer.key.attempt)


def test_a_dead_letter_of_kind_pause_never_expires():
    machine, x, letter = make_dead_letter(on="pause")
    assert (letter.kind, letter.expires) == ("pause", 0.0)
    assert machine.attempt(x, 1).due == 0.0


def fail_one_parallel_step(plan):
    """Fail the first step and complete the parallel one. Return (machine, execution, dead letter)."""
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, failed("s0"))
    machine.report(x, 1, done(plan, 1))
    (letter,) = dead_letters_of(machine)
    return machine, x, letter


PAUSING = make_plan([Seg(effect="write", policy=policy(on="pause")), Seg(effect="read"), Seg(after=[1])])


def test_on_exhausted_pause_pauses_the_execution_and_newly_ready_steps():
    machine, x, _ = fail_one_parallel_step(PAUSING)
    assert x.paused is not None
    assert x.paused.by == "on_exhausted"
    assert machine.attempt(x, 2).stage == Stage.HELD
    assert "execution_paused" in kinds(x, PAUSING)


def test_resuming_is_refused_if_a_step_has_failed_since_the_leader_checked_for_in_doubt_writes():
    machine, x, letter = fail_one_parallel_step(PAUSING)
    machine.do(c.CheckedResume("x", "me", "", "k", checked=()))
    assert (x.paused is not None, dead_letters_of(machine)) == (True, [letter])


@pytest.mark.parametrize(
    "command",
    [
        c.Resume("x", "me", "", "k"),
        c.CheckedResume("x", "me", "", "k", checked=(1,)),
        c.RedriveDeadLettersCommand([1]),
        c.ResolveDeadLetterCommand(1, b"\x01"),
    ],
)
def test_a_paused_execution_continues_when_resumed_or_when_its_dead_letter_is_handled(command):
    machine, x, _ = fail_one_parallel_step(PAUSING)
    fx = machine.do(command)
    assert x.paused is None
    assert dead_letters_of(machine) == []
    assert {ready.attempt.segment for ready in fx.ready} >= {2}
    for segment in sorted(x.attempts):
        machine.report(x, segment, done(PAUSING, segment))
    assert x.status == "completed"


def test_a_redrive_does_not_lift_an_earlier_manual_pause():
    plan = PAUSING
    machine = Machine(plan)
    x = machine.start(plan)
    machine.do(c.Pause(x.id, "me", "look first", "k"))
    machine.report(x, 0, failed("s0"))
    machine.report(x, 1, done(plan, 1))
    machine.do(c.RedriveDeadLettersCommand([1]))
    assert x.paused is not None
    assert machine.attempt(x, 0).stage == Stage.HELD
    machine.do(c.Resume(x.id, "me", "", "k2"))
    for segment in (0, 2):
        machine.report(x, segment, done(plan, segment))
    assert x.status == "completed"


def test_a_purge_of_a_paused_step_ends_the_execution():
    machine, x, letter = fail_one_parallel_step(PAUSING)
    machine.do(c.PurgeDeadLettersCommand([letter.number]))
    assert x.status == "failed"


def test_terminating_an_execution_drops_its_dead_letters():
    machine, x, _ = make_dead_letter()
    machine.do(c.Terminate(x.id, "me", "", "k"))
    assert x.status == "terminated"
    assert dead_letters_of(machine) == []


def test_at_the_dead_letter_limit_a_step_fails_and_says_why():
    plan = two_steps()
    machine = Machine(plan)
    machine.do(c.Configure(Limits(dead_letters=DeadLetterLimits(count_max=1))))
    first, second = machine.start(plan, "x"), machine.start(plan, "y")
    for x in (first, second):
        machine.report(x, 0, done(plan, 0))
        machine.report(x, 1, failed("s1"))
    assert not first.status
    assert second.status == "failed"
    assert "dead_letter_refused" in kinds(second, plan)
    assert machine.state.deadletters.totals.refused == 1


def test_cancelling_an_execution_drops_its_dead_letters():
    machine, x, _ = make_dead_letter()
    machine.do(c.Cancel(x.id, "enough"))
    assert x.status == "cancelled"
    assert dead_letters_of(machine) == []
    assert machine.state.deadletters.totals.dropped == 1


def test_the_execution_timeout_is_suspended_while_a_step_is_dead_lettered():
    plan = make_plan([Seg(effect="write", policy=policy())], timeout_s=50.0)
    machine = Machine(plan)
    x = machine.start(plan, timeout_s=50.0)
    fx = machine.report(x, 0, failed("s0"), after=20.0)
    assert TimerKey(x.id, -1, (), 0) in [timer.key for timer in fx.timers_cleared]
    machine.do(c.TimerFired(x.id, -1, (), 0), after=1000.0)
    assert not x.status
    fx = machine.do(c.RedriveDeadLettersCommand([1]))
    assert [(t.key.segment, t.due) for t in fx.timers] == [(-1, machine.now + 30.0)]
    machine.do(c.TimerFired(x.id, -1, (), 0), after=31.0)
    machine.do(c.Lost(x.id, 0, (), machine.attempt(x, 0).number, "cancelled", "", False))
    assert (x.status, x.error.code) == ("failed", "timeout")


def test_a_wait_that_timed_out_waits_anew_after_a_redrive():
    plan = make_plan([Seg(effect="wait", policy=policy(timeout_s=5.0))])
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, waits(plan, 0, "signal", name="go"))
    machine.do(c.TimerFired(x.id, 0, (), machine.attempt(x, 0).number), after=6.0)
    (letter,) = dead_letters_of(machine)
    assert letter.error.code == "timeout"
    machine.do(c.RedriveDeadLettersCommand([letter.number]))
    machine.report(x, 0, waits(plan, 0, "signal", name="go"))
    machine.do(c.Signal(x.id, "go", b"\x01"))
    machine.report(x, 0, done(plan, 0))
    assert x.status == "completed"


def test_a_redriven_loop_runs_again_from_its_first_item():
    plan = make_plan([Seg(effect="wait", body=1, policy=policy()), Seg(effect="write", scope=1)])
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, spawns(plan, 0, [b"\x01"]))
    machine.report(x, 1, failed("s1"), path=(0,))
    (letter,) = dead_letters_of(machine)
    machine.do(c.RedriveDeadLettersCommand([letter.number]))
    machine.report(x, 0, spawns(plan, 0, [b"\x01"]))
    machine.report(x, 1, done(plan, 1), path=(0,))
    machine.report(x, 0, done(plan, 0))
    assert x.status == "completed"


def test_a_step_in_parallel_with_a_dead_letter_continues():
    plan = make_plan([Seg(effect="write", policy=policy()), Seg(effect="read")])
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(x, 0, failed("s0"))
    fx = machine.report(x, 1, done(plan, 1))
    assert fx.finished == []
    assert 1 in x.outputs
    assert isinstance(machine.do(c.RedriveDeadLettersCommand([1])).ready[0], ReadyAttempt)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("connect to 10.0.0.3:8080 timed out after 3.5s", "connect to 10.11.0.254:81 timed out after 12s"),
        ("order 'a b' is unknown", "order 'c' is unknown"),
        ("user 550e8400-e29b-41d4-a716-446655440000 gone", "user 123e4567-e89b-12d3-a456-426614174000 gone"),
        ('no field "x"  in\nrow 3', 'no field "yy" in row 17'),
    ],
)
def test_failures_that_differ_by_numbers_ids_and_quotes_have_one_fingerprint(one, other):
    assert normalize_error_text(one) == normalize_error_text(other)
    assert fingerprint_of("w", "s", "c", one) == fingerprint_of("w", "s", "c", other)


def test_another_step_code_or_text_is_another_fingerprint():
    found = {
        fingerprint_of("w", "s", "c", "boom"),
        fingerprint_of("v", "s", "c", "boom"),
        fingerprint_of("w", "t", "c", "boom"),
        fingerprint_of("w", "s", "d", "boom"),
        fingerprint_of("w", "s", "c", "bang"),
    }
    assert len(found) == 5


@pytest.mark.parametrize(
    "text", ["'" * 9000, '"' * 9001, "?-" * 9000, "a-" * 9000, "1 " * 9000, "\ud800" * 9]
)
def test_any_text_has_a_fingerprint(text):
    assert len(fingerprint_of("w", "s", "c", text)) == 16


def test_dead_letter_ids_round_trip_and_malformed_ids_are_rejected():
    assert number_of(letter_id(17)) == 17
    for other in ("", "dl-", "17", "dl--1", "dl-x", "dl-²", "dl-" + "9" * 19):
        assert number_of(other) is None


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, True),
        ({"queue": "default", "step": "s1", "code": "step_failed", "tenant": "default"}, True),
        ({"queue": "other"}, False),
        ({"workflow": "other"}, False),
        ({"step": "s0"}, False),
        ({"code": "timeout"}, False),
        ({"fingerprint": "0"}, False),
        ({"tenant": "other"}, False),
        ({"kind": "pause"}, False),
        ({"execution": "y"}, False),
        ({"before": 999.0}, False),
        ({"before": 1000.0, "since": 1000.0}, True),
        ({"since": 1001.0}, False),
        ({"up_to": 0}, False),
        ({"up_to": 1}, True),
    ],
)
def test_a_filter_matches_by_every_field(fields, expected):
    _, _, letter = make_dead_letter()
    assert matches(DeadLetterFilter(**fields), letter) is expected
