"""Tests what-if simulations of a changed definition.

The steps that run are checked against the real engine, and the durations against arithmetic.
"""

from __future__ import annotations

import itertools
import math
import random
import statistics

import pytest

from node.features.optimizer.simulation import comparison, workers
from node.features.optimizer.simulation import simulator as paper_flow
from node.features.optimizer.simulation.messages import SimulationMember
from tests.features.optimizer.rig import History, flow, step
from tests.features.optimizer.simulation.rig import (
    WAY_S,
    add_loop,
    async_columns,
    at_random,
    really_run,
    simulator_for,
    slot_columns,
    task,
)
from tests.seeds import some
from tests.support.rigs.language_v2_rig import v2
from tests.transcripts import transcribed

pytestmark = pytest.mark.shard("long-features")


def likely(outcome):
    assert outcome.prediction is not None, outcome.text
    return outcome.prediction.p95_s.likely


def computes(id, expression="1", policy=None):
    return step(id, "expression", policy, expression=expression)


def tries(count, **more):
    return {"retry": {"max_attempts": count, "initial_interval_s": 0.001, **more}}


def loop(at_once=10, body=None, **data):
    each = step("each", "for_each", items="{{ inputs.items }}", max_concurrency=at_once, **data)
    return flow(each, body or step("call"), edges=[("each", "call", "item")])


def branching(attempts, *more):
    steps = [
        step("if", "condition", condition="inputs.n > 1"),
        computes("yes"),
        computes("no", "1 / inputs.n", attempts),
    ]
    edges = [
        ("if", "yes", "true"),
        ("if", "no", "false"),
        ("yes", "end"),
        ("no", "end"),
        ("no", "sorry", "error"),
    ]
    return flow(
        *steps,
        computes("end"),
        computes("sorry"),
        *more,
        edges=edges + [("yes", each["id"]) for each in more],
    )


def nested(tolerated):
    return flow(
        step("rows", "for_each", items="{{ [1, 2] }}", max_concurrency=1),
        step(
            "cells", "for_each", items="{{ [1, inputs.n] }}", max_concurrency=1, tolerated_failures=tolerated
        ),
        computes("cell", "1 / item"),
        step("while", "while_loop", condition="index < inputs.n"),
        computes("round"),
        step("rest", "delay", duration="2ms"),
        edges=[
            *[("rows", "cells", "item"), ("cells", "cell", "item"), ("rows", "while", "done")],
            *[("while", "round", "body"), ("while", "rest", "done")],
        ],
    )


def guarded(attempts):
    again = step("again", "retry", max_attempts=attempts, initial_delay="1ms")
    return flow(
        computes("part", "1 / inputs.n"), again, step("safe", "try_catch", fallback_value=0), computes("end")
    )


def level1(*more):
    numbers = [step(id, "number", policy, value=1) for id, policy in (("a", None), ("b", tries(1)))]
    steps = [*numbers, step("sum", "operation", op="add"), step("if", "condition", condition=">5")]
    steps += [step("big", "visualization", mode="text"), step("small", "visualization", mode="text"), *more]
    edges = [("a", "sum"), ("b", "sum"), ("sum", "if"), ("if", "big", "true"), ("if", "small", "false")]
    return flow(*steps, edges=edges + [("small", each["id"]) for each in more], language=1)


PAIRS = {
    "ports, an error port, fewer attempts and a step more": (
        branching(tries(3)),
        branching(tries(2), computes("more")),
    ),
    "loops in loops that no longer tolerate a failure": (nested(1), nested(0)),
    # The outcomes of unrecorded items are sampled from other executions, so both cells of a row may fail.
    "the same that do, and go on where nothing was recorded": (nested(0), nested(2)),
    "guards": (guarded(2), guarded(4)),
    "level 1": (level1(), level1(step("more", "visualization", mode="text"))),
}


@pytest.mark.parametrize("name", some(list(PAIRS), 2))
async def test_the_simulation_runs_the_same_steps_as_the_engine(name, monkeypatch):
    monkeypatch.setattr(workers, "ROUND_TRIP_S_MAX", math.inf)  # however busy this machine is
    monkeypatch.setattr(comparison, "BASELINE_ERROR_MAX", math.inf)
    inputs = [{"n": 2 * (at % 2)} for at in range(20)]
    async with v2() as engine:
        before, after = [await really_run(engine, payload, inputs) for payload in PAIRS[name]]
    with simulator_for(
        before, PAIRS[name][0], since=0, until=2**32, nodes=[SimulationMember("w1", 100)]
    ) as what_if:
        outcome = what_if(definition=PAIRS[name][1])
    assert outcome.prediction is not None, outcome.text
    assert (outcome.replayed.attempts, outcome.replayed.failed) == (
        outcome.recorded.attempts,
        outcome.recorded.failed,
    )
    assert outcome.prediction.figures.failed == statistics.fmean(
        x.status == "failed" for x in after.executions
    )
    if "nothing was recorded" not in name:  # That case samples its iterations from other executions.
        assert outcome.prediction.figures.attempts == statistics.fmean(x.attempts for x in after.executions)


def calls(count=40, every_s=10.0, **steps):
    history = History()
    for at in range(count):
        history.add(*[(name, ran_s, async_columns(ran_s)) for name, ran_s in steps.items()], at=at * every_s)
    return history


def test_steps_without_an_edge_run_in_parallel_and_a_removed_step_takes_no_time():
    steps = step("a"), step("b"), step("c")
    with simulator_for(calls(a=1.0, b=2.0, c=0.5), flow(*steps)) as what_if:
        assert likely(what_if(definition=flow(*steps, edges=[("a", "c"), ("b", "c")]))) == pytest.approx(
            2.504
        )
        assert likely(what_if(definition=flow(steps[0], steps[2]))) == pytest.approx(1.504)
        assert what_if().prediction.share == 0


def test_unrecorded_steps_are_named_and_prevent_a_prediction_if_they_would_take_time():
    def with_(*more):
        edges = [("a", "rare", "error")] + [("a", each["id"]) for each in more]
        return flow(step("a"), step("rare"), *more, edges=edges)

    with simulator_for(calls(a=1.0), with_()) as what_if:
        assert (what_if().never_ran, what_if().verdict) == (("rare",), "answered")
        outcome = what_if(definition=with_(step("mail")))
        assert (set(outcome.never_ran), outcome.prediction) == ({"rare", "mail"}, None)
        assert outcome.text == transcribed("mail")
        assert likely(what_if(definition=with_(step("mail")), takes_s={"mail": 2})) == pytest.approx(
            3, abs=0.01
        )
        assert likely(what_if(definition=with_(step("rest", "delay", duration="5s")))) == pytest.approx(
            6, abs=0.01
        )


def test_steps_in_one_task_share_one_dispatch_delay():
    history = History()
    for _ in range(20):
        history.add(("a", 0.001, {"node": "n1"}), ("b", 0.001, slot_columns(0.002, 0.05)))
    with simulator_for(history, flow(computes("a"), computes("b"))) as what_if:
        assert what_if().replayed.p95_s == pytest.approx(0.052, abs=0.001)
        apart = flow(computes("a", policy={"queue": "default"}), computes("b", policy={"priority": 1}))
        assert likely(what_if(definition=apart)) == pytest.approx(0.102, abs=0.001)


def hanging():
    """Return a history in which one call in ten times out and then succeeds on the next attempt."""
    history = History()
    for at in range(100):
        hung = [("a", 30.0, async_columns(30.0, status="retried", error_code="timeout", retried_s=1.0))] * (
            at % 10 == 0
        )
        history.add(
            *hung, ("a", 0.2 + at / 1000, async_columns(0.2 + at / 1000, attempt=1 + len(hung))), at=at * 60
        )
    return history


def test_timeouts_and_retries_change_the_times_and_the_failures():
    def with_(timeout_s=30, max_attempts=3, **more):
        retry = {"max_attempts": max_attempts, "initial_interval_s": 1, "jitter": 0, **more}
        return flow(step("a", policy={"timeout_s": timeout_s, "retry": retry}, timeout="5m"))

    with simulator_for(hanging(), with_()) as what_if:
        shorter = what_if(definition=with_(4))
        assert (likely(shorter), shorter.prediction.share) == (pytest.approx(5.25, abs=0.05), 0.1)
        assert likely(what_if(definition=with_(60))) == pytest.approx(61.25, abs=0.05)
        assert likely(what_if(definition=with_(initial_interval_s=9))) == pytest.approx(39.25, abs=0.05)
        for never in (with_(max_attempts=1), with_(non_retryable=["timeout"])):
            assert what_if(definition=never).text == transcribed("10.0 %", "0.0 %")
        too_short = what_if(definition=with_(0.25, max_attempts=1)).prediction.figures
        assert too_short.failed == pytest.approx(0.55)


def test_an_extra_attempt_ends_like_recorded_ones_and_downstream_steps_follow():
    history, failed = History(), {"error_code": "http_status"}
    for at in range(200):
        first = ("a", 0.1, async_columns(0.1, status="retried", **failed))
        if at % 2:
            history.add(first, ("a", 0.1, async_columns(0.1, attempt=2, status="failed", **failed)))
        else:
            history.add(first, ("a", 0.1, async_columns(0.1, attempt=2)), ("b", 1.0, async_columns(1.0)))
    with simulator_for(history, flow(step("a", policy=tries(2)), step("b"))) as what_if:
        outcome = what_if(definition=flow(step("a", policy=tries(3)), step("b")))
    assert outcome.prediction.figures.failed == pytest.approx(0.25, abs=0.07)
    assert likely(outcome) == pytest.approx(1.31, abs=0.01)


def test_a_hedge_cuts_the_tail_where_there_is_a_second_worker():
    history = History()
    for at in range(400):
        ran_s = 5.0 if at % 40 == 39 else 0.1
        history.add(("a", ran_s, async_columns(ran_s)))
    hedged = flow(step("a", policy={"hedge": True}))
    with simulator_for(history, flow(step("a")), nodes=[SimulationMember("n1", 2)]) as what_if:
        assert what_if(definition=hedged).prediction.p99_s.likely == pytest.approx(5, abs=0.01)
        assert what_if(definition=hedged, workers=2).prediction.p99_s.likely == pytest.approx(0.2, abs=0.01)


def test_limits_of_steps_and_of_the_workflow_make_others_wait_or_fail():
    history = History()
    for at in range(40):
        history.add(("a", 1.0, async_columns(1.0)), at=at // 10 * 60)
    with simulator_for(history, flow(step("a")), nodes=[SimulationMember("n1", 2)]) as what_if:
        for policy, p95_s in (({"concurrency": {"max": 2}}, 5), ({"rate": {"per_second": 1, "burst": 2}}, 9)):
            assert likely(what_if(definition=flow(step("a", policy=policy)))) == pytest.approx(
                p95_s, abs=0.02
            )
            assert likely(what_if(definition=flow(step("a"), policy=policy))) == pytest.approx(
                p95_s, abs=0.02
            )
        for on_full in ("reject", "cancel_oldest"):
            limited = flow(step("a", policy={"concurrency": {"max": 2, "on_full": on_full}}))
            assert what_if(definition=limited).prediction.figures.failed == 0.8
        by_key = what_if(definition=flow(step("a", policy={"concurrency": {"max": 2, "key": "inputs.shop"}})))
        assert (by_key.verdict, by_key.text) == ("unknown", transcribed())


def test_a_limit_cannot_be_simulated_above_the_observed_load():
    def with_(most):
        return flow(step("a", policy={"concurrency": {"max": most}}))

    history = History()
    for at in range(60):
        history.add(("a", 1.0, async_columns(1.0, limited_s=at % 10 // 2 * (1 + WAY_S))), at=at // 10 * 60)
    with simulator_for(history, with_(2)) as what_if:
        assert abs(what_if().off) < 0.01
        assert what_if(definition=with_(5)).text == transcribed("2", "5")
        assert likely(what_if(definition=with_(5), beyond=2.5)) == pytest.approx(2, abs=0.02)


def test_loop_concurrency_is_capped_by_the_load_observed_in_overlapping_executions():
    history = History()
    for at in range(24):
        add_loop(history, [0.2] * 50, 10, at * 60)
    with simulator_for(history, loop(10)) as what_if:
        outcome = what_if(definition=loop(25))
        assert (outcome.verdict, outcome.prediction) == ("beyond_load", None)
        assert outcome.text == transcribed("10", "25")
        assert likely(what_if(definition=loop(5))) == pytest.approx(2.02, abs=0.02)
    for _ in range(3):
        add_loop(history, [0.2] * 50, 10, -3600)
    with simulator_for(history, loop(10)) as what_if:
        outcome = what_if(definition=loop(25))
        assert (outcome.executions, likely(outcome)) == (24, pytest.approx(0.41, abs=0.02))
        assert what_if(definition=loop(50)).verdict == "beyond_load"


def test_load_dependent_latency_is_simulated_in_both_directions():
    """The service does 50 calls a second, however many wait."""
    history = History()
    for at in range(30):
        together = 1 + at % 2
        for _ in range(together):
            add_loop(history, [0.2 * together] * 20, 10, at * 60)
    with simulator_for(history, loop(10)) as what_if:
        outcome = what_if(definition=loop(5))
        assert likely(outcome) == pytest.approx(outcome.recorded.p95_s, rel=0.03), (
            "half as many, twice as quick"
        )
        assert [each for each in outcome.assumes if each.startswith("call")] == [transcribed()]
        assert what_if(definition=loop(20), beyond=2.5).verdict == "beyond_load"


def test_latency_of_a_queueing_service_depends_on_the_load_when_the_call_starts():
    """The service handles four calls at once. The last call of a burst takes longest, and ends almost alone."""
    history = History()
    for number in range(40):
        items = (2, 4, 8, 16, 16)[number % 5]
        each = {"after": 0.0, "items": items, "queued_s": 2 * WAY_S, "node": "n1"}
        times = [0.1 * max((at + 1) / 4, 1) ** 2 for at in range(items)]
        calls = [
            ("call", s, async_columns(s, after=at * 0.001, loop_path=(at,))) for at, s in enumerate(times)
        ]
        whole = history.add(("each", 0.0, each), *calls)
        history.rows.steps[-items - 1].ended_at = whole.ended_at
    with simulator_for(history, loop(16)) as what_if:
        assert likely(what_if(definition=loop(4))) == pytest.approx(4 * (0.1 + WAY_S), rel=0.15)


def test_there_is_no_prediction_above_the_observed_call_rate():
    history = calls(600, 1 / 40, a=0.05)
    with simulator_for(history, flow(step("a"))) as what_if:
        assert what_if(rate=2).text == transcribed("40", "80")
        assert what_if(rate=1.1).verdict == "answered"
    for at in range(900):
        history.add(("a", 0.05, async_columns(0.05)), at=at / 90 - 86_400, version=2)
    with simulator_for(history, flow(step("a"))) as what_if:
        assert what_if(rate=2).verdict == "answered"


def test_times_that_are_only_scattered_count_as_flat():
    chance, history = random.Random(1), History()
    for at in at_random(600, 10):
        ran_s = chance.lognormvariate(-1.5, 1)
        history.add(("a", ran_s, async_columns(ran_s)), at=at)
    with simulator_for(history, flow(step("a"))) as what_if:
        assert not [text for text in what_if().assumes if "slower" in text]


def test_a_summarized_loop_scales_with_the_slots_and_cannot_be_changed():
    history = History()
    for at in range(20):
        columns = slot_columns(400.0, 2 * WAY_S, items=80_000, waited_s=100.0)
        history.add(("each", 0.0, columns), at=at * 3600)
        history.rows.steps[-1].waited_s = 0.0  # It was a placeholder for the time of the loop's items.
    with simulator_for(history, loop(8, task("call")), nodes=[SimulationMember("n1", 4)]) as what_if:
        assert what_if().never_ran == ()
        assert [likely(what_if(slots=slots)) for slots in (2, 8, 16)] == pytest.approx(
            [200, 50, 50], rel=0.03
        )
        assert what_if(definition=loop(16, task("call"))).text == transcribed("each")


def test_a_simulation_with_endless_attempts_is_abandoned(monkeypatch):
    monkeypatch.setattr(comparison, "replayed_attempts_max", 100)
    monkeypatch.setattr(comparison, "attempts_beside_max", 100)
    with simulator_for(calls(a=1.0), flow(step("a"))) as what_if:
        outcome = what_if(definition=flow(step("a", policy={"timeout_s": 0.1, **tries(10**6)})))
    assert (outcome.verdict, outcome.text) == ("unknown", transcribed())


def test_steps_in_one_task_count_against_a_separate_limit(monkeypatch):
    history = History()
    for at in range(20):
        history.add(("work", 0.1, slot_columns(0.1)), at=float(at))
    ids = ["work", *(f"e{number}" for number in range(30))]
    long = flow(task("work"), *map(computes, ids[1:]), edges=list(itertools.pairwise(ids)))
    monkeypatch.setattr(paper_flow, "replayed_steps_max", 1000)
    with simulator_for(history, flow(task("work"))) as what_if:
        assert what_if().verdict == "answered"
        outcome = what_if(definition=long)
    assert (outcome.verdict, "replayed_steps_max" in outcome.text) == ("unknown", True)
