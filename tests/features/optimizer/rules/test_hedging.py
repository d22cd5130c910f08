"""Tests the `hedging` rule on synthetic histories in real analytics tables."""

import random

from node.features.optimizer.simulation.messages import SimulationMember
from tests.features.optimizer.rig import History, after, flow, step
from tests.seeds import some
from tests.transcripts import transcribed

PAYLOAD = flow(step("price"))


def calls(is_slow=lambda number: number % 33 == 5, count=400, **of_slow):
    history, chance = History(), random.Random(1)
    for number in range(count):
        columns = {"node": f"n{number % 2}", "bytes_out": 100, **(of_slow if is_slow(number) else {})}
        history.add(("price", 2.0 if is_slow(number) else chance.uniform(0.04, 0.06), columns))
    return history


def test_a_step_that_reads_and_is_slow_by_chance_is_hedged():
    [found] = calls().found("hedging", PAYLOAD)
    assert after(PAYLOAD, found)["price"]["policy"] == {"hedge": True}
    assert found.evidence.text == transcribed("400", "0.05 s, p99 2 s")
    assert (found.needs_person, found.costs, found.spends_more) == ("", (transcribed("5 %"),), True)
    assert found.promise.low < 0.05 + 0.03 * 0.06 < found.promise.high < found.promise.before


def test_nothing_is_suggested_if_a_second_call_is_no_faster_or_nothing_waits_for_it():
    histories = (
        calls(lambda number: False),
        calls(lambda number: number % 8 == 0),  # the p95 is slow itself
        calls(lambda number: 100 < number < 113),
        calls(lambda number: number % 20 == 0, count=90),
        calls(bytes_out=50_000),
        calls(cpu_us=1_900_000),
        calls(critical=False),
    )
    for history in some(histories, 3):
        assert history.found("hedging", PAYLOAD) == []


def test_a_step_that_must_not_run_twice_or_has_no_second_worker_is_not_hedged():
    history = calls()
    for payload in (
        flow(step("price", method="POST")),
        flow(step("price", "of_unknown_effect")),
        flow(step("price", policy={"rate": {"per_second": 5}})),
        flow(step("price", policy={"hedge": True})),
        flow(step("price"), language=1),
    ):
        assert history.found("hedging", payload) == []
    assert (
        history.found(
            "hedging", PAYLOAD, nodes=(SimulationMember("a", 4), SimulationMember("b", 4, queues=("gpu",)))
        )
        == []
    )
    assert history.found("hedging", PAYLOAD, nodes=(SimulationMember("a", 4), SimulationMember("b", 4)))
